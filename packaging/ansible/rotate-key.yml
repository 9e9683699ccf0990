---
# Set shoal_key to the new key first.
- name: Rotate Shoal's gossip key
  hosts: shoal
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Rotate the key
      ansible.builtin.import_role:
        name: shoal
        tasks_from: rotate_key
