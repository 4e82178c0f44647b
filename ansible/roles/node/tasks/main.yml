---
- name: Read this node's identity
  ansible.builtin.command: cat /var/lib/dsi/node/node.json
  register: dsi_identity
  changed_when: false
  failed_when: dsi_identity.rc != 0 and 'No such file' not in dsi_identity.stderr
  check_mode: false
  environment: {LC_ALL: C}

- name: Enrol this machine
  when: dsi_identity.rc != 0
  block:
    - name: Check that it can be a node
      ansible.builtin.command: smd preflight
      changed_when: false

    - name: Join the cluster
      ansible.builtin.include_role:
        name: dsi.cluster.common
        tasks_from: join
      vars:
        dsi_token_command: >-
          {{ ['node', 'join-token', dsi_name] + dsi_token_options
          + (['--snid', dsi_snid] if dsi_snid is defined and '--again' not in dsi_token_options else []) }}
        dsi_join_command: "{{ ['smd', 'join', '--token-file', '-'] + dsi_join_options }}"

- name: Start the manager
  when: dsi_identity.rc == 0 or not ansible_check_mode
  block:
    - name: Start smd
      ansible.builtin.systemd:
        name: smd
        state: "{{ 'started' if dsi_identity.rc == 0 else 'restarted' }}"
        enabled: true

    - name: Wait until this node is connected and has the policy
      ansible.builtin.command:
        argv: "{{ dsi_ctl + ['--json', 'status'] }}"
      delegate_to: "{{ dsi_admin_host }}"
      register: dsi_status
      until: >-
        dsi_status.rc == 0 and (dsi_status.stdout | from_json).nodes
        | selectattr('name', 'eq', (dsi_identity.stdout | from_json).name if dsi_identity.rc == 0 else dsi_name)
        | selectattr('connected') | selectattr('key_epoch') | rejectattr('lags') | list | length > 0
      retries: 60
      delay: 2
      changed_when: false
      check_mode: false
