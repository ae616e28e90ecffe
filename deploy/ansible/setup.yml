---
- name: Take the cluster from its own scheduler to a pool that has passed its drill
  hosts: hadelect_heads:hadelect_witnesses:hadelect_clients
  any_errors_fatal: true
  roles:
    - hadelect
