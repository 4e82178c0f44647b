---
- name: Install DSI
  hosts: dsi_servers:dsi_nodes
  become: true
  gather_facts: false
  roles: [dsi.cluster.install]

- name: Set up the servers
  hosts: dsi_servers
  become: true
  gather_facts: false
  serial: 1
  roles: [dsi.cluster.server]

- name: Enrol the nodes
  hosts: dsi_nodes
  become: true
  gather_facts: false
  tasks:
    - name: Enrol the nodes with a fixed SnID, before another node gets it
      ansible.builtin.include_role:
        name: dsi.cluster.node
      when: dsi_snid is defined

    - name: Enrol the other nodes
      ansible.builtin.include_role:
        name: dsi.cluster.node
      when: dsi_snid is not defined

- name: Apply the policy
  ansible.builtin.import_playbook: policy.yml
