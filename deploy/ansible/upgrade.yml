---
# A member that is down ends the run: the restart of a second one could cost the majority.
- name: Install the package everywhere, which restarts nothing
  hosts: hadelect_heads:hadelect_witnesses
  any_errors_fatal: true
  tasks:
    - name: Look at the members
      ansible.builtin.import_role:
        name: hadelect
        tasks_from: look
    - name: Stop, because there is nothing to upgrade
      ansible.builtin.fail:
        msg: hadelect is not set up on this machine. Run setup.yml first.
      when: not hadelect_me.is_set_up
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
