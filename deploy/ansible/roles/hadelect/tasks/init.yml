---
# If no member is set up, refuse.yml has made sure that all of them have answered.
- name: Create the pool
  ansible.builtin.command:
    argv: >-
      {{ hadelect_command + ['init', '--format', 'json', '--scheduler', hadelect_scheduler]
         + ['--members', hadelect_heads_found | map(attribute='name') | join(',')]
         + (['--witness', hadelect_witnesses_found | map(attribute='name') | join(',')] if hadelect_witnesses_found else [])
         + (['--address', hadelect_address] if hadelect_address else [])
         + hadelect_init_options }}
    stdin: "\n"  # No terminal, so no questions.
    creates: "{{ hadelect_conf }}"
  when: hadelect_is_first and hadelect_set_up | length == 0

# The file holds a private key. It is never on the disk of the machine that runs Ansible, and never in a log.
- name: Bring a carry file to each machine that is not set up
  when: not hadelect_is_first or hadelect_set_up | length > 0
  vars:
    hadelect_file: "{{ hadelect_etc }}/carry/{{ hadelect_me.name | lower | replace(':', '_') }}.json"
    hadelect_arrived: /run/hadelect-carried{{ hadelect_instance }}
    # Ansible evaluates delegate_to even for a machine that skips the task.
    hadelect_issuer: "{{ hadelect_issuers | first | default(inventory_hostname) }}"
  block:
    - name: Write the file again for a machine that was reinstalled
      ansible.builtin.command:
        argv: "{{ hadelect_command + ['certs', 'issue', hadelect_me.name] + ([] if hadelect_is_head else ['--witness']) }}"
        creates: "{{ hadelect_file }}"
      delegate_to: "{{ hadelect_issuer }}"
      throttle: 1

    - name: Read the file
      ansible.builtin.slurp:
        src: "{{ hadelect_file }}"
      delegate_to: "{{ hadelect_issuer }}"
      register: hadelect_carried
      no_log: true
      when: not hadelect_is_check

    - name: Copy the file to this machine
      ansible.builtin.command:
        argv: [install, --mode=600, /dev/stdin, "{{ hadelect_arrived }}"]
        stdin: "{{ hadelect_carried.content | b64decode }}"
      vars:
        ansible_pipelining: true
      changed_when: true
      no_log: true
      when: not hadelect_is_check

    - name: Install the file
      ansible.builtin.command:
        argv: "{{ hadelect_command + ['init', '--from', hadelect_arrived] }}"
        creates: "{{ hadelect_conf }}"

    - name: Delete the file where it was written
      ansible.builtin.file:
        path: "{{ hadelect_file }}"
        state: absent
      delegate_to: "{{ hadelect_issuer }}"
      diff: false
  always:
    - name: Delete the file on this machine
      ansible.builtin.file:
        path: "{{ hadelect_arrived }}"
        state: absent
      diff: false
