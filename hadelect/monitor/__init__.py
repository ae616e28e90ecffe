"""`hadelect monitor`: finds failures of the high availability in the members' histories.

failures: what the histories show. memory: what was read and announced before. announce: mail or
command. The command itself is cli/monitor.py.
"""
