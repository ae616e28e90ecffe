---
- name: Copy and install the package
  when: hadelect_package | length > 0
  vars:
    hadelect_copy: "/var/cache/{{ hadelect_package | basename }}"
    hadelect_lacks_copy: "{{ hadelect_is_check and hadelect_copied is changed }}"
  block:
    # The package checks more. This finds the usual mistake before any member is changed, and also with --check.
    - name: Look for Python 3.15
      ansible.builtin.stat:
        path: "{{ item }}/python3.15"
        follow: true
        get_checksum: false
      loop: [/usr/local/bin, /usr/bin]
      register: hadelect_pythons

    - name: Stop, because Python 3.15 is missing
      ansible.builtin.fail:
        msg: Neither /usr/local/bin nor /usr/bin has python3.15. Install it as the manual describes.
      when: hadelect_pythons.results | selectattr('stat.exists') | list | length == 0

    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ hadelect_package }}"
        dest: "{{ hadelect_copy }}"
        mode: "0644"
      register: hadelect_copied
      diff: false

    - name: Install the Debian package
      ansible.builtin.apt:
        deb: "{{ hadelect_copy }}"
      when: hadelect_package.endswith('.deb') and not hadelect_lacks_copy

    - name: Install the RPM, which is not signed
      ansible.builtin.dnf:
        name: "{{ hadelect_copy }}"
        disable_gpg_check: true
      when: hadelect_package.endswith('.rpm') and not hadelect_lacks_copy

    # rpm succeeds although the package has refused a pool's file. So may apt, when it is run again.
    - name: Ask whether the package's release is in use
      ansible.builtin.command: test /usr/lib/hadelect/current/pyvenv.cfg -ef /usr/lib/hadelect/packaged/pyvenv.cfg
      register: hadelect_switched
      changed_when: false
      failed_when: false

    - name: Stop, because the earlier release is still in use
      ansible.builtin.fail:
        msg: >-
          The new release would not work on this machine, so the earlier one stays in use. Type
          `dpkg --configure hadelect` or `dnf reinstall {{ hadelect_copy }}` there, and follow what it prints.
      when: not hadelect_is_check and hadelect_switched.rc != 0
