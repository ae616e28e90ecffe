---
- name: Install the package
  ansible.builtin.import_tasks: install.yml
  when: hadelect_is_voter

- name: Write the configuration and the certificates
  ansible.builtin.import_tasks: init.yml
  when: hadelect_is_voter

- name: Look at what the set-up replaces, before anything is edited or stopped
  ansible.builtin.import_tasks: replaced.yml
  when: hadelect_is_voter

- name: Name the service address in slurm.conf of the head nodes
  ansible.builtin.import_tasks: slurm_conf.yml
  when: hadelect_edit_slurm_conf | bool and hadelect_is_head

- name: Prepare the other machines
  ansible.builtin.command:
    argv: "{{ hadelect_command + ['activate', '--format', 'json'] + (['--standby'] if hadelect_stop_other_schedulers | bool else []) }}"
  register: hadelect_prepared
  changed_when: hadelect_prepared.rc == 0 and (hadelect_prepared.stdout | from_json).changed
  # A machine that is prepared may also ask where the pool shall begin. The next task answers that.
  failed_when: not hadelect_prepared.stdout or not (hadelect_prepared.stdout | from_json).get('stage')
  when: hadelect_is_voter and not hadelect_is_first

- name: Cut over
  ansible.builtin.command:
    argv: "{{ hadelect_command + ['activate', '--format', 'json'] + (['--here'] if hadelect_begin_on_first_head | bool else []) }}"
  register: hadelect_cut_over
  changed_when: hadelect_cut_over.rc == 0 and (hadelect_cut_over.stdout | from_json).changed
  failed_when: hadelect_cut_over.rc != 0 or (hadelect_cut_over.stdout | from_json).stage != 'active'
  when: hadelect_is_first

- name: Name the service address in slurm.conf of the other machines
  ansible.builtin.import_tasks: slurm_conf.yml
  when: hadelect_edit_slurm_conf | bool and not hadelect_is_head and 'hadelect_clients' in group_names

- name: Have slurmd read slurm.conf again
  ansible.builtin.import_tasks: slurmd.yml
  when: hadelect_edit_slurm_conf | bool and 'hadelect_clients' in group_names

# The last step is the drill. It moves the scheduler, so the clients must know the pool first.
- name: Stop before the drill, because the clients need a change
  ansible.builtin.fail:
    msg:
      - The cut-over is done. Do these steps, and run this playbook again.
      - "{{ (hadelect_cut_over.stdout | from_json).steps[:-1] }}"
  when:
    - hadelect_is_first
    - not (hadelect_edit_slurm_conf | bool and hadelect_scheduler == 'slurm')
    - (hadelect_cut_over.stdout | from_json).steps | length > 1

- name: Wait for the pool
  ansible.builtin.import_tasks: wait.yml
  when: hadelect_is_first

- name: Prove each head node, unless all have passed a drill
  ansible.builtin.import_tasks: drill.yml
  when:
    - hadelect_is_first
    - hadelect_view.members | rejectattr('witness') | rejectattr('proved_at') | list | length > 0
