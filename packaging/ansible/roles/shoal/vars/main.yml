---
shoal_package_path: /var/cache/shoal-ansible/shoal.{{ 'rpm' if shoal_package is search('[.]rpm($|[?])') else 'deb' }}
shoal_dns_listener: "{{ '[' ~ shoal_dns_address ~ ']' if ':' in shoal_dns_address else shoal_dns_address }}:{{ shoal_dns_port }}"
shoal_dns_domains: "{{ [shoal_settings.dns_domain | default('consul'), shoal_settings.dns_alt_domain | default('')] | select | list }}"
shoal_all_settings: "{{ {'bind': shoal_bind, 'join': shoal_join, 'dns': shoal_dns_listener} | combine(shoal_settings) }}"
shoal_resolver_files:
  systemd-resolved: /etc/systemd/resolved.conf.d/shoal.conf
  dnsmasq: /etc/dnsmasq.d/shoal.conf
  unbound: /etc/unbound/{{ 'unbound.conf.d' if ansible_facts.os_family == 'Debian' else 'conf.d' }}/shoal.conf
