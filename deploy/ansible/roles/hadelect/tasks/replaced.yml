---
# Only a refusal because of systemd's units lists steps. The later tasks remove any other cause, or show it.
- name: Try the activation
  ansible.builtin.command:
    argv: "{{ hadelect_command + ['activate', '--dry-run', '--format', 'json'] }}"
  register: hadelect_tried
  check_mode: false
  # With --check, this task stands for the activation itself.
  changed_when: hadelect_is_check and (hadelect_tried.rc != 0 or (hadelect_tried.stdout | from_json).changed)
  failed_when: not hadelect_tried.stdout

- name: Show the warnings
  vars:
    hadelect_warnings: "{{ hadelect_tried.stderr_lines | select('match', 'warning: |    ') | list }}"
  ansible.builtin.debug:
    msg: "{{ hadelect_warnings }}"
  when: hadelect_warnings | length > 0

- name: Stop, because systemd's units need a change
  vars:
    hadelect_answer: "{{ hadelect_tried.stdout | from_json }}"
  ansible.builtin.fail:
    msg:
      - Do these steps, and run this playbook again.
      - "{{ hadelect_answer.steps }}"
  when: not hadelect_answer.ok and hadelect_answer.get('steps', []) | length > 0
