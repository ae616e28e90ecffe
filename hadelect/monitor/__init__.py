"""`hadelect monitor`: finds failures of the high availability in the members' histories.

failures: what the histories show. memory: what was read and announced before.
The command itself, with its mail, is cli/monitor.py.
"""
