---
- name: Install the package everywhere, which restarts nothing
  hosts: hadelect_heads:hadelect_witnesses
  any_errors_fatal: true
  tasks:
    - name: Install the package
      ansible.builtin.import_role:
        name: hadelect
        tasks_from: install
    - name: Find the leader
      ansible.builtin.import_role:
        name: hadelect
        tasks_from: wait
    - name: Sort the members
      ansible.builtin.group_by:
        key: "hadelect_{{ 'leader' if hadelect_view.leader == hadelect_view.answered_by else 'followers' }}"
      changed_when: false

- name: Restart one member at a time, and the leader last
  hosts: hadelect_followers:hadelect_leader
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Restart this member
      ansible.builtin.import_role:
        name: hadelect
        tasks_from: restart
