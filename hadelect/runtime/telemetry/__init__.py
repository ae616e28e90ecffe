"""Records what a member does: its log, history, metrics and flight recorder.

It also reads the history back, and advertises the member in HTCondor.
"""
