---
hadelect_command: "{{ ['hadelect'] + (['--pool-name', hadelect_pool_name] if hadelect_pool_name else []) }}"
hadelect_instance: "{{ '@' ~ hadelect_pool_name if hadelect_pool_name else '' }}"
hadelect_etc: "/etc/hadelect{{ '/pools/' ~ hadelect_pool_name if hadelect_pool_name else '' }}"
hadelect_witness_names: "{{ groups.hadelect_witnesses | default([]) }}"
hadelect_is_head: "{{ inventory_hostname in groups.hadelect_heads }}"
hadelect_is_voter: "{{ hadelect_is_head or inventory_hostname in hadelect_witness_names }}"
hadelect_is_first: "{{ inventory_hostname == hadelect_first_head }}"
hadelect_view: "{{ hadelect_status.stdout | from_json }}"
