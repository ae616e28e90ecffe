"""This package finds failures of the high availability in the members' histories.

It serves `hadelect monitor`. failures.py finds the failures. memory.py remembers what earlier runs
have read and announced. The command itself, with its mail, is in cli/monitor.py.
"""
