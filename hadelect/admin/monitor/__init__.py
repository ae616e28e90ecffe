"""Finds the failures that `hadelect monitor` reports, such as a time without a scheduler.

failures.py finds them in the members' histories and answers. memory.py remembers what earlier runs
have read, and what they have told the administrator. announcing.py sends the mail. run.py asks
the members, and joins these parts.
"""
