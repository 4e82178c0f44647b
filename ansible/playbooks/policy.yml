---
- name: Apply the policy
  hosts: dsi_servers[0]
  become: true
  gather_facts: false
  tasks:
    - name: Apply the policy on the administrator's host
      ansible.builtin.import_role:
        name: dsi.cluster.policy
      delegate_to: "{{ dsi_admin_host }}"
      when: dsi_policy is defined
