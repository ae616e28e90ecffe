"""All that hadelect knows about Slurm, HTCondor and TORQUE. Begin with interface.py."""
