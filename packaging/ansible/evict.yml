---
# Delete the host from the inventory, and set shoal_key to a new key. Then:
# ansible-playbook -i inventory.yml evict.yml -e shoal_evict=NODE
- name: Lock a stolen host out of the cluster
  hosts: shoal
  become: true
  gather_facts: false
  ignore_unreachable: true
  tasks:
    - name: Replace the key, and remove the member
      ansible.builtin.import_role:
        name: shoal
        tasks_from: evict
