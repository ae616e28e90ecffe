"""Turns the core's values into sentences for the log, the history and `hadelect explain`."""
