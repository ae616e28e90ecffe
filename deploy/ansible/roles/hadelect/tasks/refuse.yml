---
- name: Stop, because a pool without a leader needs all its members
  vars:
    hadelect_absent: "{{ hadelect_voters | reject('in', ansible_play_batch) | list }}"
  ansible.builtin.fail:
    msg:
      - No member reports a leader, and these members are down or outside --limit. Nothing was changed.
      - "{{ hadelect_absent }}"
      - Run this playbook again with all members. Without them, it could set up a second pool.
  when: not hadelect_has_leader and hadelect_absent | length > 0

- name: Stop, because no member can sign a certificate
  ansible.builtin.fail:
    msg:
      - This machine needs a certificate, but no member that is set up and answers has the key of the pool's authority.
      - Start the head node that has the key. If it is lost, copy your backup to {{ hadelect_etc }}/tls/ca-key.pem on one of these machines.
      - "{{ hadelect_set_up | map(attribute='host') | list }}"
      - Without a backup, follow "Replacing the authority" in /usr/share/doc/hadelect/docs/admin/security.md. Then run this playbook again.
  when: hadelect_is_voter and not hadelect_me.is_set_up and hadelect_issuers | length == 0

- name: Stop, because a variable is missing
  vars:
    hadelect_missing: >-
      {{ (['hadelect_package'] if hadelect_is_voter and not hadelect_me.is_installed and not hadelect_package else [])
         + (['hadelect_scheduler'] if not hadelect_set_up and not hadelect_scheduler else [])
         + (['hadelect_address'] if hadelect_changes_slurm and not hadelect_address else []) }}
  ansible.builtin.fail:
    msg: Set {{ hadelect_missing | join(' and ') }}, and run this playbook again.
  when: hadelect_missing | length > 0

- name: Stop, because slurm.conf would get an address that the pool does not have
  ansible.builtin.fail:
    msg:
      - No member has {{ hadelect_ip }} as its service address. Nothing was changed.
      - Set hadelect_address to the pool's HAD_SERVICE_ADDRESS, and run this playbook again.
  when:
    - hadelect_changes_slurm
    - hadelect_set_up | length > 0
    - hadelect_set_up | selectattr('has_address') | list | length == 0

# `activate` would refuse, too, but only after slurm.conf has been edited.
- name: Stop, because a backup controller runs
  vars:
    hadelect_backups: "{{ hadelect_found | selectattr('runs_slurmctld') | map(attribute='host') | reject('==', hadelect_first_head) | list }}"
  ansible.builtin.fail:
    msg:
      - slurmctld runs on {{ hadelect_backups | join(' and ') }}. Nothing was changed.
      - If this is a backup controller, set hadelect_stop_other_schedulers=true. If it is the primary one, set hadelect_first_head.
  when:
    - hadelect_changes_slurm and not hadelect_has_leader and not hadelect_stop_other_schedulers | bool
    - hadelect_backups | length > 0
