---
- name: Confirm that the agent is still ready, and that no other is restarting
  shoal_agent:
    state: ready
    timeout: "{{ shoal_timeout }}"
  when: shoal_found.in_service

- name: Install the package, which creates the agent's user
  shoal_package:
    path: "{{ shoal_package_path }}"
  when: not shoal_package_plan.installed

- name: Write the configuration
  shoal_config:
    settings: "{{ shoal_all_settings }}"
    key: "{{ shoal_key }}"
    services: "{{ shoal_services | to_json | b64encode }}"
    tokens: "{{ shoal_tokens }}"
    secret_files: "{{ shoal_secret_files }}"
    package: "{{ shoal_package_path }}"
  diff: false
  when: shoal_config_plan.files | length > 0

# The package restarts the agent, so the new version's configuration must already be in place.
- name: Replace the package
  shoal_package:
    path: "{{ shoal_package_path }}"
  when: shoal_package_plan.installed and shoal_package_plan is changed

- name: Start, reload or restart the agent
  shoal_agent:
    state: current

- name: Wait until the agent is ready
  shoal_agent:
    state: ready
    timeout: "{{ shoal_timeout }}"

# The agent may have a new DNS port, so the resolver cannot wait for the other hosts.
- name: Forward the domain from the host's resolver
  ansible.builtin.include_tasks: resolver.yml
  when: shoal_resolver != 'none'
