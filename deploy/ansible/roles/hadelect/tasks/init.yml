---
- name: Look whether this machine is set up
  ansible.builtin.stat:
    path: "{{ hadelect_etc }}/hadelect.conf"
  register: hadelect_conf

- name: Found the pool
  ansible.builtin.command:
    argv: >-
      {{ hadelect_command + ['init', '--format', 'json', '--scheduler', hadelect_scheduler]
         + ['--members', groups.hadelect_heads | join(',')]
         + (['--witness', hadelect_witness_names | join(',')] if hadelect_witness_names else [])
         + (['--address', hadelect_address] if hadelect_address else [])
         + hadelect_init_options }}
  register: hadelect_founded
  changed_when: hadelect_founded.rc == 0 and (hadelect_founded.stdout | from_json).changed
  when: hadelect_is_first and not hadelect_conf.stat.exists

# The file holds a private key. It is never on the disk of the machine that runs Ansible, and never in a log.
- name: Carry its file to each machine that is not set up
  when: not hadelect_is_first and not hadelect_conf.stat.exists
  vars:
    hadelect_file: "{{ hadelect_etc }}/carry/{{ inventory_hostname | lower }}.json"
    hadelect_arrived: /run/hadelect-carried{{ hadelect_instance }}
  block:
    - name: Write the file again for a machine that was reinstalled
      ansible.builtin.command:
        argv: "{{ hadelect_command + ['certs', 'issue', inventory_hostname] }}"
        creates: "{{ hadelect_file }}"
      delegate_to: "{{ hadelect_first_head }}"

    - name: Read the file
      ansible.builtin.slurp:
        src: "{{ hadelect_file }}"
      delegate_to: "{{ hadelect_first_head }}"
      register: hadelect_carried
      no_log: true

    - name: Hand it over
      ansible.builtin.command:
        argv: [install, --mode=600, /dev/stdin, "{{ hadelect_arrived }}"]
        stdin: "{{ hadelect_carried.content | b64decode }}"
      vars:
        ansible_pipelining: true
      changed_when: true
      no_log: true

    - name: Install it
      ansible.builtin.command:
        argv: "{{ hadelect_command + ['init', '--from', hadelect_arrived] }}"
      changed_when: true

    - name: Delete it on the first head node
      ansible.builtin.file:
        path: "{{ hadelect_file }}"
        state: absent
      delegate_to: "{{ hadelect_first_head }}"
  always:
    - name: Delete it here
      ansible.builtin.file:
        path: "{{ hadelect_arrived }}"
        state: absent
