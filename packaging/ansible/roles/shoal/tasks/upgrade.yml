---
- name: Require every agent to be ready
  shoal_agent:
    state: ready
    timeout: "{{ shoal_timeout }}"

- name: Apply the package and its configuration
  ansible.builtin.import_tasks: main.yml
