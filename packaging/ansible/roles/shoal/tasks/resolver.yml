---
- name: Configure the resolver, then resolve a foreign name and this node's name
  shoal_resolver:
    unit: "{{ shoal_found.resolver }}"
    config: "{{ lookup('ansible.builtin.template', shoal_found.resolver | replace('systemd-', 'shoal-') ~ '.conf.j2') }}"
    link_unit: "{{ lookup('ansible.builtin.file', 'shoal-resolved.service', rstrip=false) }}"
    domain: "{{ shoal_dns_domains[0] }}"
    timeout: "{{ shoal_timeout }}"
  throttle: 1
