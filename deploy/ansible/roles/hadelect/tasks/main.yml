---
- name: Look at the members
  ansible.builtin.import_tasks: look.yml

# A failure here ends the run for all machines, so that no client is sent to a pool that does not run.
- name: Set up the members
  any_errors_fatal: true
  block:
    - name: Check that the set-up can be finished
      ansible.builtin.import_tasks: refuse.yml

    - name: Install the package
      ansible.builtin.import_tasks: install.yml
      when: hadelect_is_voter

    - name: Write the configuration and the certificates
      ansible.builtin.import_tasks: init.yml
      when: hadelect_is_voter and not hadelect_me.is_set_up

    - name: Look at what the set-up replaces, before anything is edited or stopped
      ansible.builtin.import_tasks: replaced.yml
      when: hadelect_is_voter and (hadelect_me.is_set_up or not hadelect_is_check)

    - name: Name the service address in slurm.conf of the head nodes
      ansible.builtin.import_tasks: slurm_conf.yml
      when: hadelect_changes_slurm and hadelect_is_head

    - name: Put the scheduler under hadelect
      ansible.builtin.import_tasks: activate.yml
      when: hadelect_is_voter and not hadelect_is_check

- name: Name the service address in slurm.conf of the other machines
  ansible.builtin.import_tasks: slurm_conf.yml
  when: hadelect_changes_slurm and hadelect_is_client and not hadelect_is_head

- name: Have slurmd read slurm.conf again
  ansible.builtin.import_tasks: slurmd.yml
  when: hadelect_changes_slurm and hadelect_is_client

- name: List the machines that are down or have failed  # noqa: run-once[task]
  vars:
    hadelect_left: "{{ (ansible_play_hosts_all | reject('in', ansible_play_hosts) | list + hadelect_silent) | unique | list }}"
  ansible.builtin.debug:
    msg: "These machines are down or have failed: {{ hadelect_left | join(', ') }}. Run this playbook again when they are back."
  run_once: true
  when: hadelect_left | length > 0

# Without one of its members, the pool cannot become healthy.
- name: Test the pool
  when:
    - inventory_hostname in hadelect_voters_in_run[:1]
    - hadelect_silent | length == 0
    - not hadelect_is_check or (hadelect_has_leader and hadelect_set_up == hadelect_found)
  block:
    - name: Wait for the pool
      ansible.builtin.import_tasks: wait.yml

    - name: Test each head node, unless all have passed a drill
      ansible.builtin.import_tasks: drill.yml
      when: hadelect_view.members | rejectattr('witness') | rejectattr('proved_at') | list | length > 0
