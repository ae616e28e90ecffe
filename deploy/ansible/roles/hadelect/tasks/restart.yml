---
- name: Wait for the pool
  ansible.builtin.import_tasks: wait.yml

- name: Ask which release is installed
  ansible.builtin.command: hadelect --version
  register: hadelect_installed
  check_mode: false
  changed_when: false

- name: Restart a member that runs another release
  when: >-
    (hadelect_view.members | selectattr('member', '==', hadelect_view.answered_by) | first).version
    != hadelect_installed.stdout.split()[1]
    or (hadelect_is_check and hadelect_copied | default({}) is changed)
  block:
    # HAD stops first, because a leader needs its replication daemon for the last copy.
    - name: Restart the daemons in their order
      ansible.builtin.command:
        argv: [systemctl, "{{ item[0] }}", "{{ item[1] }}{{ hadelect_instance }}"]
        removes: "{{ hadelect_conf }}"  # With this, --check reports a change.
      loop:
        - [stop, hadelect-had]
        - [try-restart, hadelect-replication]
        - [start, hadelect-had]

    - name: Wait for the pool again
      ansible.builtin.import_tasks: wait.yml
