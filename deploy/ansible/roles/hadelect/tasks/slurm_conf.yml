---
- name: Read slurm.conf
  ansible.builtin.slurp:
    src: "{{ hadelect_slurm_conf }}"
  register: hadelect_old_slurm_conf
  no_log: true  # It may hold the password of a database.

# One write, so that no command ever reads a file without a controller. The old file stays beside it.
- name: Replace the lines that name a controller, and let commands wait for a move
  vars:
    hadelect_hosts: "{{ groups.hadelect_heads | map('extract', hostvars, ['ansible_facts', 'hostname']) | join(',') }}"
    hadelect_line: "SlurmctldHost={{ hadelect_hosts }}({{ hadelect_address.split('/')[0] }})"
    hadelect_lines: "{{ (hadelect_old_slurm_conf.content | b64decode).splitlines() }}"
    hadelect_replaced: '(?i)\s*(SlurmctldHost|SlurmctldAddr|(Control|Backup)(Machine|Controller|Addr)|MessageTimeout(?=\s*=\s*[12]?\d\b))\s*='
    hadelect_kept: "{{ hadelect_lines | reject('match', hadelect_replaced) | list }}"
  ansible.builtin.copy:
    content: |
      {{ hadelect_line }}
      {% if not hadelect_kept | select('match', '(?i) *MessageTimeout') | list %}
      MessageTimeout=30
      {% endif %}
      {% if not hadelect_kept | select('match', '(?i) *(UnkillableStep|Message)Timeout') | list %}
      UnkillableStepTimeout=150
      {% endif %}
      {% for line in hadelect_kept %}
      {{ line }}
      {% endfor %}
    dest: "{{ hadelect_slurm_conf }}"
    follow: true
    backup: true
    mode: "0644"
  diff: false
  when: hadelect_line not in hadelect_lines
