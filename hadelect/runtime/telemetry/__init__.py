"""What a member reports by itself: log, history, metrics, flight recorder, its ad in HTCondor."""
