---
- name: Check the variables
  ansible.builtin.assert:
    that: shoal_rules | select('ne', '') | list | length == 0
    fail_msg: "Expected {{ shoal_rules | select('ne', '') | join('; ') }}. See the role's defaults/main.yml."
    quiet: true
  vars:
    shoal_rules:
      - "{{ '' if shoal_package | default('') is search('[.](deb|rpm)($|[?])') else 'a .deb or .rpm in shoal_package' }}"
      - "{{ '' if shoal_key is defined else 'the gossip key in shoal_key' }}"
      - "{{ '' if shoal_join is defined and shoal_join is not string else 'a list in shoal_join' }}"
      - "{{ '' if shoal_resolver in ['auto', 'systemd-resolved', 'dnsmasq', 'unbound', 'none'] else 'a supported resolver in shoal_resolver' }}"
      - "{{ '' if shoal_settings is mapping else 'a mapping in shoal_settings' }}"
      - "{{ '' if shoal_services is mapping else 'a mapping in shoal_services' }}"
      - "{{ '' if shoal_proxies is mapping else 'a mapping in shoal_proxies' }}"
      - "{{ '' if shoal_tokens is mapping else 'a mapping in shoal_tokens' }}"
      - "{{ '' if shoal_secret_files is mapping else 'a mapping in shoal_secret_files' }}"
      - "{{ '' if shoal_service_keys is mapping else 'a mapping in shoal_service_keys' }}"
      - "{{ '' if shoal_protect | reject('mapping') | list | length == 0 else 'a list of rules in shoal_protect' }}"
      - "{{ '' if shoal_merged_settings.protect is undefined else 'shoal_protect instead of protect in shoal_settings' }}"
      - "{{ '' if shoal_merged_settings.dns is undefined else 'shoal_dns_port instead of dns in shoal_settings' }}"
      - "{{ '' if shoal_merged_settings.key_file is undefined else 'shoal_key instead of key_file in shoal_settings' }}"

- name: Inspect the agent
  shoal_agent:
    state: inspected
    variables: "{{ query('ansible.builtin.varnames', '^shoal_') }}"
    defaults: "{{ lookup('ansible.builtin.file', role_path ~ '/defaults/main.yml') | from_yaml | list }}"
    key: "{{ shoal_key }}"
    resolver: "{{ shoal_resolver }}"
    package: "{{ shoal_package_path }}"
  register: shoal_found

- name: Validate the proxies, and compare them with those that run
  shoal_proxy_units:
    proxies: "{{ shoal_merged_proxies }}"
    names: "{{ shoal_wanted_names }}"
  check_mode: true
  register: shoal_proxy_plan

- name: Create the package cache
  ansible.builtin.file:
    path: "{{ shoal_package_path | dirname }}"
    state: directory
    owner: root
    mode: "0755"
  register: shoal_cache

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ shoal_package }}"
    dest: "{{ shoal_package_path }}"
    mode: "0644"
  diff: false
  register: shoal_copied
  when: "'://' not in shoal_package"

- name: Download the package
  ansible.builtin.get_url:
    url: "{{ shoal_package }}"
    dest: "{{ shoal_package_path }}"
    checksum: "{{ shoal_package_checksum }}"
    force: "{{ shoal_package_checksum == '' }}"
    mode: "0644"
  register: shoal_downloaded
  # A URL can contain a password or a signature.
  no_log: "{{ shoal_package is search('[@?]') }}"
  when:
    - "'://' in shoal_package"
    - not (ansible_check_mode and shoal_cache is changed)

- name: Compare the package with the installed version
  shoal_package:
    path: "{{ shoal_package_path }}"
  check_mode: true
  register: shoal_package_plan
  when: not (ansible_check_mode and (shoal_cache is changed or shoal_copied is changed or shoal_downloaded is changed))

- name: Validate the configuration with the package's binary
  shoal_config:
    settings: "{{ shoal_all_settings }}"
    key: "{{ shoal_key }}"
    services: "{{ shoal_merged_services }}"
    tokens: "{{ shoal_tokens }}"
    secret_files: "{{ shoal_secret_files }}"
    service_keys: "{{ shoal_merged_service_keys }}"
    rules: "{{ shoal_protect }}"
    package: "{{ omit if shoal_package_plan is skipped else shoal_package_path }}"
  check_mode: true
  register: shoal_config_plan

- name: Refuse to leave a provider without a key
  shoal_protection:
    state: signable
    rules: "{{ shoal_protect }}"
    service_keys: "{{ shoal_merged_service_keys }}"
  when: shoal_found.in_service and shoal_protect | length > 0 and not shoal_allow_hiding | bool
