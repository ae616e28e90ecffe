"""`hadelect demo` starts a pool on this machine, makes its leader fail again and again, and
measures the failovers.
"""
