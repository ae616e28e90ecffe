"""Checks whether the scheduler serves its users, and whether this member could serve them.

This code runs only if HAD_SCHEDULER is set, and uses that scheduler's module from
hadelect/schedulers. Begin with watch.py.
"""
