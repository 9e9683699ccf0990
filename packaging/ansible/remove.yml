---
# ansible-playbook -i inventory.yml remove.yml -e shoal_remove=HOST
- name: Take hosts out of the cluster for good
  hosts: "{{ shoal_remove | default('shoal') }}"
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - name: Require the name of the host
      ansible.builtin.assert:
        that: shoal_remove is defined
        fail_msg: Expected -e shoal_remove=HOST.
        quiet: true

    - name: Remove Shoal
      ansible.builtin.import_role:
        name: shoal
        tasks_from: remove
