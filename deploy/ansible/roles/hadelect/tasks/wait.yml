---
- name: Wait until the pool is healthy
  ansible.builtin.command:
    argv: "{{ hadelect_command + ['status', '--format', 'json'] }}"
  register: hadelect_status
  vars:
    # A pool of two members in mode majority always has one fault.
    hadelect_is_healthy: >-
      {{ hadelect_status.rc == 0 or
         (hadelect_status.rc == 1 and '"needs_both_members"' in hadelect_status.stdout and
          hadelect_view.faults | length == 1) }}
  until: hadelect_is_healthy | bool
  failed_when: not hadelect_is_healthy | bool
  retries: "{{ hadelect_wait_seconds | int // 3 }}"
  delay: 3
  check_mode: false
  changed_when: false
