"""Reports what a member does: to the log, the history, Prometheus and the flight recorder."""
