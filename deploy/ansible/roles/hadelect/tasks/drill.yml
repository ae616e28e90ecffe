---
# A user's session may have begun before its machine had the new slurm.conf, even if an earlier run made that change.
- name: Ask for the sessions that a move may break
  vars:
    hadelect_leader: "{{ hadelect_heads_found | selectattr('name', '==', hadelect_view.leader.rpartition(':')[0]) | map(attribute='host') | list }}"
  ansible.builtin.command:
    argv: "{{ hadelect_command + ['activate', '--dry-run', '--format', 'json'] }}"
  # Only the leader knows them.
  delegate_to: "{{ hadelect_leader | first | default(inventory_hostname) if hadelect_status.stdout is defined else inventory_hostname }}"
  register: hadelect_asked
  check_mode: false
  changed_when: false

# A machine that is down runs no job, so it is no reason to wait.
- name: Decide about the drill
  vars:
    hadelect_all: "{{ hadelect_voters + groups.hadelect_clients | default([]) }}"
    hadelect_outside: "{{ hadelect_all | reject('in', ansible_play_hosts_all) | list }}"
    hadelect_failed: >-
      {{ hadelect_all | reject('in', ansible_play_hosts) | map('extract', hostvars)
         | selectattr('hadelect_reached.rc', 'defined') | list }}
    hadelect_obstacles: >-
      {{ (['It would also affect machines outside --limit.'] if hadelect_outside else [])
         + (['A machine has failed, and may not know the pool yet.'] if hadelect_failed else [])
         + (['It would break a session that began before the set-up. Wait until those sessions have ended.',
             hadelect_sessions or 'The scheduler has not listed its sessions.'] if hadelect_sessions != [] else []) }}
  block:
    - name: Leave the drill for later
      ansible.builtin.debug:
        msg:
          - The drill was left out. Run `{{ hadelect_command | join(' ') }} drill` later.
          - "{{ hadelect_obstacles }}"
      when: hadelect_obstacles | length > 0

    - name: Run the drill
      ansible.builtin.command:
        argv: "{{ hadelect_command + ['drill', '--yes'] }}"
        removes: "{{ hadelect_conf }}"  # With this, --check reports a change.
      when: hadelect_obstacles | length == 0
