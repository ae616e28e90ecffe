---
- name: Copy and install the package
  when: hadelect_package | length > 0
  vars:
    hadelect_copy: "/var/cache/{{ hadelect_package | basename }}"
    hadelect_lacks_copy: "{{ hadelect_is_check and hadelect_copied is changed }}"
  block:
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
