---
- name: Check the variables
  ansible.builtin.assert:
    that:
      - shoal_package is defined and shoal_package is search('[.](deb|rpm)($|[?])')
      - shoal_key is defined
      - shoal_join is defined and shoal_join is not string
      - shoal_resolver in ['auto', 'systemd-resolved', 'dnsmasq', 'unbound', 'none']
      - shoal_settings is mapping and shoal_services is mapping and shoal_tokens is mapping and shoal_secret_files is mapping
      - shoal_settings.dns is undefined and shoal_settings.key_file is undefined
    fail_msg: Expected the variables that the role's defaults/main.yml describes. The role sets `dns` and `key_file` itself.
    quiet: true

- name: Inspect the agent
  shoal_agent:
    state: inspected
    key: "{{ shoal_key }}"
    resolver: "{{ shoal_resolver }}"
  register: shoal_found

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
    services: "{{ shoal_services | to_json | b64encode }}"
    tokens: "{{ shoal_tokens }}"
    secret_files: "{{ shoal_secret_files }}"
    package: "{{ omit if shoal_package_plan is skipped else shoal_package_path }}"
  check_mode: true
  register: shoal_config_plan
