---
- name: Read slurm.conf
  ansible.builtin.slurp:
    src: "{{ hadelect_slurm_conf }}"
  register: hadelect_old_slurm_conf
  no_log: true  # It may hold the password of a database.

- name: Look at the mode of slurm.conf
  ansible.builtin.stat:
    path: "{{ hadelect_slurm_conf }}"
    follow: true
    get_checksum: false
  register: hadelect_slurm_conf_file

# One write, so that no command ever reads a file without a controller. The old file stays beside it.
- name: Replace the lines that name a controller, and let commands wait for a move
  vars:
    hadelect_hosts: "{{ groups.hadelect_heads | map('extract', hostvars, ['ansible_facts', 'hostname']) | join(',') }}"
    hadelect_line: "SlurmctldHost={{ hadelect_hosts }}({{ hadelect_address.split('/')[0] }})"
    hadelect_lines: "{{ (hadelect_old_slurm_conf.content | b64decode).splitlines() }}"
    # As in `hadelect init`: the last line counts, and a timeout is only raised. 10 and 60 are Slurm's defaults.
    hadelect_text: "{{ hadelect_lines | join('\n') }}"
    hadelect_message_line: '(?im)^\s*MessageTimeout\s*=\s*"?(\d+)'
    hadelect_unkillable_line: '(?im)^\s*UnkillableStepTimeout\s*=\s*"?(\d+)'
    hadelect_message: "{{ ([10] + hadelect_text | regex_findall(hadelect_message_line)) | last }}"
    hadelect_unkillable: "{{ ([60] + hadelect_text | regex_findall(hadelect_unkillable_line)) | last }}"
    hadelect_enough: "{{ 5 * ([hadelect_message | int, 30] | max) }}"
    hadelect_timeouts: >-
      {{ (['MessageTimeout=30'] if hadelect_message | int < 30 else [])
         + (['UnkillableStepTimeout=' ~ hadelect_enough] if hadelect_unkillable | int < hadelect_enough | int else []) }}
    hadelect_names: >-
      {{ ['SlurmctldHost|SlurmctldAddr|(Control|Backup)(Machine|Controller|Addr)'] + hadelect_timeouts | map('split', '=') | map('first') | list }}
    hadelect_kept: "{{ hadelect_lines | reject('match', '(?i)[ \t]*(' ~ hadelect_names | join('|') ~ ')[ \t]*=') | list }}"
  ansible.builtin.copy:
    content: |
      {{ hadelect_line }}
      {% for line in hadelect_timeouts + hadelect_kept %}
      {{ line }}
      {% endfor %}
    dest: "{{ hadelect_slurm_conf }}"
    follow: true
    backup: true
    mode: "{{ hadelect_slurm_conf_file.stat.mode }}"
  diff: false
  when: hadelect_line not in hadelect_lines
