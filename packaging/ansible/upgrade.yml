---
# Set shoal_package to the new package first.
- name: Upgrade Shoal one host at a time
  hosts: shoal
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - name: Upgrade the agents
      ansible.builtin.import_role:
        name: shoal
        tasks_from: upgrade
