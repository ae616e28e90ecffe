"""All that hadelect knows about Slurm, HTCondor and TORQUE.

Begin with interface.py. "Adding a scheduler" in docs/developer/architecture.md has the steps for
another scheduler.
"""
