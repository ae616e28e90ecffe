---
- name: Read slurm.conf
  ansible.builtin.slurp:
    src: "{{ hadelect_slurm_conf }}"
  register: hadelect_old_slurm_conf
  no_log: true  # It may hold the password of a database.

- name: Read the files that it includes
  ansible.builtin.command:
    argv: [sh, -s, "{{ hadelect_slurm_conf }}"]
    stdin: "{{ lookup('ansible.builtin.file', 'included-lines') }}"
  register: hadelect_included
  check_mode: false
  changed_when: false

- name: Name the service address, and let commands wait for a move
  vars:
    # The host name of a head node that is down is not known. Only that head node needs it, and a later run adds it.
    hadelect_line: "SlurmctldHost={{ hadelect_heads_found | map(attribute='hostname') | join(',') }}({{ hadelect_ip }})"
    hadelect_lines: "{{ (hadelect_old_slurm_conf.content | b64decode).splitlines() }}"
    hadelect_other_lines: "{{ hadelect_included.stdout_lines | map('regex_replace', '^[^:]*:', '') | list }}"
    hadelect_of_pool: '(?i)\s*SlurmctldHost\s*=.*\({{ hadelect_ip | regex_escape }}\)'
    hadelect_in_the_way: >-
      {{ hadelect_included.stdout_lines | select('match', '(?i)[^:]*:[ \t]*(Slurmctld|Control|Backup)')
         | reject('search', '[=(]' ~ hadelect_ip | regex_escape ~ '[) \t]*$') | list }}
    hadelect_is_due: >-
      {{ hadelect_line not in hadelect_lines
         and not hadelect_other_lines | select('match', hadelect_of_pool) | list
         and not (hadelect_heads_found | length < groups.hadelect_heads | length
                  and hadelect_lines | select('match', hadelect_of_pool) | list) }}
    # As in `hadelect init`: the last line counts, and a timeout is only raised. 10 and 60 are Slurm's defaults.
    hadelect_text: "{{ (hadelect_lines + hadelect_other_lines) | join('\n') }}"
    hadelect_message_line: '(?im)^\s*MessageTimeout\s*=\s*"?(\d+)'
    hadelect_unkillable_line: '(?im)^\s*UnkillableStepTimeout\s*=\s*"?(\d+)'
    hadelect_message: "{{ ([10] + hadelect_text | regex_findall(hadelect_message_line)) | last }}"
    hadelect_unkillable: "{{ ([60] + hadelect_text | regex_findall(hadelect_unkillable_line)) | last }}"
    hadelect_enough: "{{ 5 * ([hadelect_message | int, 30] | max) }}"
    # A timeout that an included file sets is not set a second time.
    hadelect_timeouts: >-
      {{ (['MessageTimeout=30']
          if hadelect_message | int < 30 and not hadelect_other_lines | select('match', hadelect_message_line) | list else [])
         + (['UnkillableStepTimeout=' ~ hadelect_enough]
            if hadelect_unkillable | int < hadelect_enough | int and not hadelect_other_lines | select('match', hadelect_unkillable_line) | list else []) }}
    hadelect_names: >-
      {{ ['SlurmctldHost|SlurmctldAddr|(Control|Backup)(Machine|Controller|Addr)'] + hadelect_timeouts | map('split', '=') | map('first') | list }}
    hadelect_kept: "{{ hadelect_lines | reject('match', '(?i)[ \t]*(' ~ hadelect_names | join('|') ~ ')[ \t]*=') | list }}"
  block:
    - name: Stop, because an included file names another controller
      ansible.builtin.fail:
        msg:
          - The role does not edit included files. Move these lines into {{ hadelect_slurm_conf }}, and run this playbook again.
          - "{{ hadelect_in_the_way }}"
      when: not hadelect_slurm_conf_tasks and hadelect_in_the_way | length > 0

    - name: Show the lines for slurm.conf
      ansible.builtin.debug:
        msg: "{{ [hadelect_line] + hadelect_timeouts }}"
      when: hadelect_is_due

    # A later run finds this note, if this one stops after the edit. Before the cut-over, somebody else may have edited the file.
    - name: Note that slurmd must read slurm.conf again
      ansible.builtin.file:
        path: "{{ hadelect_slurmd_note }}"
        state: touch
        mode: "0600"
      changed_when: false
      when: hadelect_is_client and (hadelect_is_due or not hadelect_has_leader)

    - name: Let the site's own tasks write slurm.conf
      ansible.builtin.include_tasks: "{{ hadelect_slurm_conf_tasks }}"
      when: hadelect_slurm_conf_tasks | length > 0 and hadelect_is_due

    - name: Edit slurm.conf
      when: not hadelect_slurm_conf_tasks and hadelect_is_due
      block:
        - name: Look at the mode of slurm.conf
          ansible.builtin.stat:
            path: "{{ hadelect_slurm_conf }}"
            follow: true
            get_checksum: false
          register: hadelect_slurm_conf_file

        # One write, so that no command ever reads a file without a controller. The old file stays beside it.
        - name: Replace the lines that name a controller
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
