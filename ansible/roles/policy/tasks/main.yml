---
- name: Check the paths of included files
  ansible.builtin.assert:
    that: dsi_policy_includes | select('search', '^/|(^|/)[.][.](/|$)') | list | length == 0
    fail_msg: Each path in dsi_policy_includes must be relative to the policy, and have no "..".
    quiet: true

- name: Look for the administrator's profile
  ansible.builtin.stat:
    path: "{{ dsi_profile }}"
  register: dsi_profile_found

- name: Report the first policy of a cluster that does not exist yet
  ansible.builtin.debug:
    msg: "{{ dsi_policy }} would be applied."
  changed_when: true
  when: ansible_check_mode and not dsi_profile_found.stat.exists

- name: Apply the policy from a temporary copy
  when: dsi_profile_found.stat.exists or not ansible_check_mode
  check_mode: false
  block:
    - name: Create a temporary directory
      ansible.builtin.tempfile:
        state: directory
      register: dsi_copy
      changed_when: false

    - name: Create the directories of included files
      ansible.builtin.file:
        path: "{{ dsi_copy.path }}/{{ item }}"
        state: directory
        mode: "0700"
      loop: "{{ dsi_policy_includes | map('dirname') | select | unique | list }}"
      changed_when: false

    - name: Copy the policy
      ansible.builtin.copy:
        src: "{{ dsi_policy | dirname | default('.', true) }}/{{ item }}"
        dest: "{{ dsi_copy.path }}/{{ item }}"
        mode: "0600"
      loop: "{{ [dsi_policy | basename] + dsi_policy_includes }}"
      changed_when: false
      diff: false

    - name: Apply the policy
      ansible.builtin.command:
        argv: >-
          {{ dsi_ctl + ['--json', 'policy', 'apply', '--if-changed', '--require-applied', dsi_policy | basename]
          + (['--dry-run'] if ansible_check_mode else []) + dsi_apply_options | map('string') | list }}
        chdir: "{{ dsi_copy.path }}"
      register: dsi_applied
      changed_when: dsi_applied.stdout is search('"step":"(stored|checked)"')
  always:
    - name: Delete the temporary directory
      ansible.builtin.file:
        path: "{{ dsi_copy.path }}"
        state: absent
      changed_when: false
      when: dsi_copy.path is defined
