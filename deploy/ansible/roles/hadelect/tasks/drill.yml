---
# Any session may have begun before its machine knew the pool, also in an earlier run.
- name: Ask for the sessions that a move may break
  ansible.builtin.command:
    argv: "{{ hadelect_command + ['activate', '--dry-run', '--format', 'json'] }}"
  register: hadelect_asked
  changed_when: false

- name: Leave the drill for later
  ansible.builtin.debug:
    msg:
      - The drill was left out, because it would break a session that began before the set-up.
      - When those sessions have ended, run `{{ hadelect_command | join(' ') }} drill`.
      - "{{ hadelect_sessions or 'The scheduler has not listed its sessions.' }}"
  when: hadelect_sessions != []

- name: Run the drill
  ansible.builtin.command:
    argv: "{{ hadelect_command + ['drill', '--yes'] }}"
  changed_when: true
  when: hadelect_sessions == []
