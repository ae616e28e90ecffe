---
# An example.
all:
  children:
    hadelect_heads:  # Highest priority first. The scheduler runs on the first one today.
      hosts:
        cm1:
        cm2:
    hadelect_witnesses:
      hosts:
        login:
    hadelect_clients:  # Machines with a slurm.conf of their own: compute nodes and login nodes.
      hosts:
        login:
  vars:
    hadelect_scheduler: slurm
    hadelect_address: 10.0.0.100/24
