---
- name: Look for this server's data
  ansible.builtin.stat:
    path: /var/lib/dsi/server/server.pem
    get_checksum: false
  register: dsi_server_data

- name: Make this machine a server
  ansible.builtin.include_tasks: enrol.yml
  when: not dsi_server_data.stat.exists

- name: Start the server
  when: dsi_server_data.stat.exists or not ansible_check_mode
  block:
    - name: Start ssd
      ansible.builtin.systemd:
        name: ssd
        state: started
        enabled: true

    - name: Wait until this server has caught up
      ansible.builtin.command:
        argv: "{{ dsi_ctl + ['--json', 'server', 'ls'] }}"
      delegate_to: "{{ dsi_admin_host }}"
      register: dsi_servers_listed
      until: >-
        dsi_servers_listed.rc == 0 and (dsi_servers_listed.stdout | from_json).servers
        | selectattr('address', 'in', dsi_listed_as)
        | selectattr('state', 'in', dsi_online) | selectattr('behind', 'lt', 100) | list | length > 0
      retries: 60
      delay: 2
      changed_when: false
      check_mode: false
