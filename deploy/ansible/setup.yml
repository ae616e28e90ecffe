---
# No any_errors_fatal: the role itself stops for a member, and goes on without a compute node.
- name: Take the cluster from its own scheduler to a pool that has passed its drill
  hosts: hadelect_heads:hadelect_witnesses:hadelect_clients
  roles:
    - hadelect
