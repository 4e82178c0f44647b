---
- name: Remind of the signing key
  ansible.builtin.debug:
    msg: "Back up {{ dsi_profile }} on {{ inventory_hostname }}. It holds the only key that can sign policies."
