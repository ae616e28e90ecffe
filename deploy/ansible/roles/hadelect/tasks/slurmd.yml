---
# This compares times, so it also notices if an earlier run has stopped after the edit.
- name: Look whether slurmd is older than slurm.conf
  ansible.builtin.shell:
    cmd: |
      set -e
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
