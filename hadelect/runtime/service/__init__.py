"""This package checks whether the scheduler serves its users, and whether this member could.

It runs only if HAD_SCHEDULER is set, and uses that scheduler's module from hadelect/schedulers.
Begin with watch.py.
"""
