"""This package is the policy of the replication daemon: it decides what happens to the scheduler's
files, and does no I/O.

Begin with policy.py, which also explains the words that all files here use. The package
hadelect/replication carries the decisions out.
"""
