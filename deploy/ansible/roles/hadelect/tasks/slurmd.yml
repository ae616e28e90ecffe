---
# This compares times, so it is also done if an earlier run has stopped after the edit.
- name: Restart a slurmd that is older than slurm.conf
  ansible.builtin.shell:
    cmd: |
      set -e
      systemctl is-active --quiet slurmd || exit 0
      started=$(systemctl show --value --property=ActiveEnterTimestamp slurmd)
      [ "$(date -d "$started" +%s)" -lt "$(stat -L -c %Y {{ hadelect_slurm_conf | quote }})" ] || exit 0
      systemctl restart slurmd
      echo restarted
  register: hadelect_slurmd
  changed_when: hadelect_slurmd.stdout | length > 0
