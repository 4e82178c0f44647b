---
# Creates a token with dsi_token_command, and spends it with dsi_join_command. It is neither logged nor written to a file.
- name: Create a token
  ansible.builtin.command:
    argv: "{{ dsi_ctl + dsi_token_command | map('string') | list }}"
  delegate_to: "{{ dsi_admin_host }}"
  register: dsi_token
  changed_when: true
  failed_when: false
  no_log: true
  when: not ansible_check_mode

- name: Join with the token
  ansible.builtin.command:
    argv: "{{ dsi_join_command | map('string') | list }}"
    stdin: "{{ dsi_token.stdout }}"
  register: dsi_joined
  changed_when: dsi_joined.rc == 0
  failed_when: false
  no_log: true
  when: not ansible_check_mode and dsi_token.rc == 0

# no_log has hidden the errors too.
- name: Check the join
  ansible.builtin.assert:
    that: ansible_check_mode or dsi_joined.rc | default(1) == 0
    fail_msg: "{{ dsi_joined.stderr | default(dsi_token.stderr | default(''), true) or 'dsictl did not run on ' ~ dsi_admin_host }}"
    quiet: true
  changed_when: ansible_check_mode
