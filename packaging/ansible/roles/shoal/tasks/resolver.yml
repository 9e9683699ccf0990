---
- name: Identify the distribution
  ansible.builtin.setup:
    gather_subset: ["!all", "!min", distribution]
  when: ansible_facts.os_family is undefined

- name: Create the resolver's drop-in directory
  ansible.builtin.file:
    path: "{{ shoal_resolver_files[shoal_found.resolver] | dirname }}"
    state: directory
    mode: "0755"

- name: Configure the resolver
  ansible.builtin.template:
    src: "{{ shoal_found.resolver }}.conf.j2"
    dest: "{{ shoal_resolver_files[shoal_found.resolver] }}"
    mode: "0644"
  register: shoal_forwarding

- name: Restart the resolver if necessary, and resolve this node's name
  shoal_resolver:
    unit: "{{ shoal_found.resolver }}"
    domain: "{{ shoal_dns_domains[0] }}"
    reconfigured: "{{ shoal_forwarding is changed }}"
    timeout: "{{ shoal_timeout }}"
  throttle: 1
