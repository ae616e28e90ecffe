---
- name: Look whether slurmd is older than our edit of slurm.conf
  ansible.builtin.shell:
    cmd: |
      set -e
      test -e {{ hadelect_slurmd_note }} || exit 0
      systemctl is-active --quiet slurmd || exit 0
      started=$(systemctl show --value --property=ActiveEnterTimestamp slurmd)
      [ "$(date -d "$started" +%s)" -lt "$(stat -L -c %Y {{ hadelect_slurm_conf | quote }})" ] || exit 0
      echo older
  register: hadelect_slurmd
  check_mode: false
  changed_when: false

- name: Restart slurmd
  ansible.builtin.systemd:
    name: slurmd
    state: restarted
  when: hadelect_slurmd.stdout | length > 0

- name: Remove the note of the edit
  ansible.builtin.file:
    path: "{{ hadelect_slurmd_note }}"
    state: absent
  changed_when: false
