---
- name: Install the repository's key
  ansible.builtin.copy:
    src: "{{ dsi_repository_key }}"
    dest: /etc/apt/keyrings/dsi.asc
    mode: "0644"

- name: Add the repository
  ansible.builtin.copy:
    content: |
      deb [signed-by=/etc/apt/keyrings/dsi.asc] {{ dsi_repository }} {{ dsi_suite }} main
    dest: /etc/apt/sources.list.d/dsi.list
    mode: "0644"
  register: dsi_source

# apt cannot know the packages before it has the repository.
- name: Use the repository
  when: not (ansible_check_mode and dsi_source is changed)
  block:
    - name: Update the lists of packages
      ansible.builtin.apt:
        update_cache: true
        # Tolerates unattended-upgrades at a machine's first boot.
        lock_timeout: 600
      changed_when: false

    - name: Check that apt would remove nothing but Debian's kernel metapackage  # noqa command-instead-of-module
      ansible.builtin.command:
        argv: "{{ ['apt-get', '--simulate', 'install'] + (['--no-upgrade'] if dsi_package_state == 'present' else []) + dsi_packages }}"
      register: dsi_plan
      changed_when: false
      failed_when: >-
        dsi_plan.rc != 0 or dsi_plan.stdout_lines | select('match', '(Remv|Purg) ')
        | reject('match', '.... linux-image-(cloud-|rt-)?(amd64|arm64) ') | list | length > 0
      check_mode: false
      when: dsi_replaces_kernel_metapackage | bool

    - name: Install the packages
      ansible.builtin.apt:
        name: "{{ dsi_packages }}"
        state: "{{ dsi_package_state }}"
        fail_on_autoremove: "{{ not dsi_replaces_kernel_metapackage | bool }}"
        lock_timeout: 600

    - name: Let autoremove take the running kernel's packages once it is obsolete
      ansible.builtin.command:
        argv: "{{ ['apt-mark', 'auto'] + dsi_running_kernel_packages }}"
      changed_when: false
      when: dsi_running_kernel_packages | length > 0
