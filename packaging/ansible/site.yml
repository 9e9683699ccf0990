---
- name: Install and configure Shoal
  hosts: shoal
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - shoal
