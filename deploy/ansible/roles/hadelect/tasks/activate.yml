---
# Ansible may give a command a terminal. With `stdin`, hadelect refuses instead of waiting for an answer.
- name: Prepare the other machines
  ansible.builtin.command:
    argv: "{{ hadelect_command + ['activate', '--format', 'json'] + (['--standby'] if hadelect_stop_other_schedulers | bool else []) }}"
    stdin: "\n"
  register: hadelect_prepared
  changed_when: hadelect_prepared.rc == 0 and (hadelect_prepared.stdout | from_json).changed
  # A machine that is prepared may also ask where the pool shall begin. The next task answers that.
  failed_when: not hadelect_prepared.stdout or not (hadelect_prepared.stdout | from_json).get('stage')
  when: not hadelect_is_first

- name: Cut over, or join the running pool
  ansible.builtin.command:
    argv: "{{ hadelect_command + ['activate', '--format', 'json'] + (['--here'] if hadelect_begin_on_first_head | bool else []) }}"
    stdin: "\n"
  register: hadelect_cut_over
  changed_when: hadelect_cut_over.rc == 0 and (hadelect_cut_over.stdout | from_json).changed
  failed_when: hadelect_cut_over.rc != 0 or (hadelect_cut_over.stdout | from_json).stage != 'active'
  when: hadelect_is_first

# The last step is the drill. It moves the scheduler, so the clients must know the pool first.
- name: Stop before the drill, because the clients need a change
  ansible.builtin.fail:
    msg:
      - The cut-over is done. Do these steps, and run this playbook again.
      - "{{ (hadelect_cut_over.stdout | from_json).steps[:-1] }}"
  when:
    - hadelect_is_first
    - not (hadelect_changes_slurm and hadelect_scheduler == 'slurm')
    - (hadelect_cut_over.stdout | from_json).steps | length > 1
