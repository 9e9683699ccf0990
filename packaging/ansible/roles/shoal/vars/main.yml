---
shoal_package_path: /var/cache/shoal-ansible/shoal.{{ 'rpm' if shoal_package is search('[.]rpm($|[?])') else 'deb' }}
shoal_dns_listener: "{{ '[' ~ shoal_dns_address ~ ']' if ':' in shoal_dns_address else shoal_dns_address }}:{{ shoal_dns_port }}"
shoal_dns_domains: >-
  {{ [shoal_merged_settings.dns_domain | default('consul'), shoal_merged_settings.dns_alt_domain | default('')]
  | select | map('trim', '.') | list }}
# The detour through JSON turns dates into strings. ansible-core 2.14 cannot pass a date from one variable to another.
shoal_merged_settings: >-
  {{ query('ansible.builtin.vars', *(query('ansible.builtin.varnames', '^shoal_settings($|_)') | sort))
  | select('mapping') | list | combine(recursive=true) | to_json | from_json }}
shoal_merged_services: >-
  {{ query('ansible.builtin.vars', *(query('ansible.builtin.varnames', '^shoal_services($|_)') | sort))
  | select('mapping') | list | combine | to_json | b64encode }}
shoal_merged_proxies: >-
  {{ query('ansible.builtin.vars', *(query('ansible.builtin.varnames', '^shoal_proxies($|_)') | sort))
  | select('mapping') | list | combine | to_json | b64encode }}
shoal_wanted_names: >-
  {{ {'on': shoal_names | bool, 'options': shoal_names_options, 'clusters': shoal_names_clusters, 'domain': shoal_dns_domains[0]}
  | to_json | b64encode }}
shoal_merged_service_keys: >-
  {{ query('ansible.builtin.vars', *(query('ansible.builtin.varnames', '^shoal_service_keys($|_)') | sort))
  | select('mapping') | list | combine }}
# An agent that is not in service has no lookups to lose, so it gets the final rules at once.
shoal_changes_rules: "{{ not ansible_check_mode and shoal_found.in_service and shoal_config_plan.changes_rules }}"
shoal_all_settings: "{{ {'bind': shoal_bind, 'join': shoal_join, 'dns': shoal_dns_listener} | combine(shoal_merged_settings) }}"

# For evict.yml: the inventory's names and addresses, and what all hosts have reported.
shoal_listed: "{{ (groups.all + groups.all | map('extract', hostvars) | map(attribute='ansible_host', default='') | list) | map('lower') | list }}"
shoal_sightings: "{{ ansible_play_hosts | map('extract', hostvars, 'shoal_seen') | reject('unreachable') | list }}"
shoal_addresses: "{{ shoal_sightings | map(attribute='address', default='') | select | unique | list }}"
shoal_plans: "{{ ansible_play_hosts | map('extract', hostvars, 'shoal_plan') | selectattr('now', 'defined') | list }}"
shoal_deadlines: "{{ shoal_plans | map(attribute='deadline') | select | list }}"
