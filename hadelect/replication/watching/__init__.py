"""Notices the writes to the live files, including those that inotify does not report."""
