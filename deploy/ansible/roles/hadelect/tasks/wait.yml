---
- name: Wait until the pool is healthy
  ansible.builtin.command:
    argv: "{{ hadelect_command + ['status', '--format', 'json'] }}"
  register: hadelect_status
  until: hadelect_status.rc == 0
  retries: "{{ hadelect_wait_seconds | int // 3 }}"
  delay: 3
  check_mode: false
  changed_when: false
