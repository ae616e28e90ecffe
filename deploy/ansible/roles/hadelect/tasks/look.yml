---
- name: Reach this machine
  ansible.builtin.command: "true"
  register: hadelect_reached
  changed_when: false

# This includes the members outside --limit. Without them, a reinstalled head node would look like a new site.
- name: Look at every member  # noqa: run-once[task]
  ansible.builtin.shell:
    cmd: |
      [ "$(id -u)" = 0 ] || { echo "This user is not root." >&2; exit 1; }
      holds() { if "$@" >/dev/null 2>&1; then echo true; else echo false; fi; }
      # A site without HAD_SERVICE_ADDRESS moves its address with hooks.
      settings() {
        {{ hadelect_command | map('quote') | join(' ') }} check config --format json | grep '"HAD_SERVICE_ADDRESS":' ||
          grep -rhv -e '^[[:space:]]*#' -e '_LIST[[:space:]]*=' {{ hadelect_conf | quote }} {{ hadelect_etc | quote }}/config.d
      }
      has_address() { settings | grep -iwF -e {{ hadelect_ip | quote }}; }
      host={{ item | quote }} hostname=$(uname -n) name={{ hostvars[item].hadelect_member_name | default('') | quote }}
      hostname=${hostname%%.*}
      if [ -z "$name" ] && getent ahosts "$host" >/dev/null; then name=$host; fi
      cat <<END
      {"host": "$host", "hostname": "$hostname", "name": "${name:-$hostname}",
       "is_installed": $(holds command -v hadelect),
       "is_set_up": $(holds test -e {{ hadelect_conf | quote }}),
       "has_address": $(holds has_address),
       "runs_slurmctld": $(holds pgrep -x slurmctld),
       "has_key": $(holds test -e {{ hadelect_etc | quote }}/tls/ca-key.pem),
       "sees_leader": $(holds {{ hadelect_command | map('quote') | join(' ') }} leader)}
      END
  loop: "{{ hadelect_voters }}"
  delegate_to: "{{ item }}"
  run_once: true
  register: hadelect_looked
  check_mode: false
  changed_when: false
  ignore_errors: true
  ignore_unreachable: true

- name: Stop, because the role needs root  # noqa: run-once[task]
  vars:
    hadelect_closed: "{{ hadelect_silent | select('in', ansible_play_batch) | list }}"
  ansible.builtin.fail:
    msg: The role cannot work as root on {{ hadelect_closed | join(', ') }}. If Ansible logs in as another user, add --become.
  run_once: true
  when: hadelect_closed | length > 0
