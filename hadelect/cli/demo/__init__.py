"""The command `hadelect demo`, which measures failovers of a pool on this machine."""
