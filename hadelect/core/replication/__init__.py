"""Decides what the replication daemon does with the scheduler's files, without any I/O.

Begin with policy.py, which also explains the words that all files here use. The package
hadelect/replication carries the decisions out.
"""
