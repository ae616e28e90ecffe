"""Notices writes to the scheduler's files, including those that inotify misses."""
