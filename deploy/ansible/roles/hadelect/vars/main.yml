---
hadelect_command: "{{ ['hadelect'] + (['--pool-name', hadelect_pool_name] if hadelect_pool_name else []) }}"
hadelect_instance: "{{ '@' ~ hadelect_pool_name if hadelect_pool_name else '' }}"
hadelect_etc: "/etc/hadelect{{ '/pools/' ~ hadelect_pool_name if hadelect_pool_name else '' }}"
hadelect_conf: "{{ hadelect_etc }}/hadelect.conf"
hadelect_ip: "{{ (hadelect_address or '').split('/')[0] }}"
hadelect_slurmd_note: /run/hadelect-edited-slurm-conf
hadelect_changes_slurm: "{{ hadelect_edit_slurm_conf | bool or hadelect_slurm_conf_tasks | length > 0 }}"

# From the inventory.
hadelect_voters: "{{ (groups.hadelect_heads + groups.hadelect_witnesses | default([])) | unique | list }}"
hadelect_is_head: "{{ inventory_hostname in groups.hadelect_heads }}"
hadelect_is_voter: "{{ inventory_hostname in hadelect_voters }}"
hadelect_is_first: "{{ inventory_hostname == hadelect_first_head }}"
hadelect_is_client: "{{ 'hadelect_clients' in group_names }}"
hadelect_voters_in_run: "{{ hadelect_voters | select('in', ansible_play_batch) | list }}"

# What look.yml has found before any change. Only the members that have answered are listed.
hadelect_found: >-
  {{ hadelect_looked.results | selectattr('rc', 'defined') | selectattr('rc', '==', 0)
     | map(attribute='stdout') | map('from_json') | list }}
hadelect_heads_found: "{{ hadelect_found | selectattr('host', 'in', groups.hadelect_heads) | list }}"
hadelect_witnesses_found: "{{ hadelect_found | rejectattr('host', 'in', groups.hadelect_heads) | list }}"
hadelect_me: "{{ hadelect_found | selectattr('host', '==', inventory_hostname) | first }}"
hadelect_silent: "{{ hadelect_voters | reject('in', hadelect_found | map(attribute='host') | list) | list }}"
hadelect_set_up: "{{ hadelect_found | selectattr('is_set_up') | list }}"
hadelect_has_leader: "{{ hadelect_found | selectattr('sees_leader') | list | length > 0 }}"
hadelect_issuers: >-
  {{ hadelect_set_up | selectattr('has_key') | map(attribute='host') | list if hadelect_set_up else [hadelect_first_head] }}
# Unlike ansible_check_mode, this also notices `check_mode: true` in a playbook.
hadelect_is_check: "{{ hadelect_reached | default({}) is skipped }}"

hadelect_view: "{{ hadelect_status.stdout | from_json }}"
hadelect_sessions: "{{ (hadelect_asked.stdout | from_json).get('sessions', []) }}"
