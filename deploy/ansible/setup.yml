---
# any_errors_fatal is not set. The role itself stops if a member fails, and goes on if a compute node fails.
- name: Take the cluster from its own scheduler to a pool that has passed its drill
  hosts: hadelect_heads:hadelect_witnesses:hadelect_clients
  roles:
    - hadelect
