---
- name: Set up the agents, and stop at the first failure
  any_errors_fatal: true
  block:
    - name: Validate on all hosts before changing any
      ansible.builtin.import_tasks: plan.yml

    - name: Accept both the old and the new service keys before any provider changes
      shoal_protection:
        state: transitional
        rules: "{{ shoal_protect }}"
      when: shoal_changes_rules | bool

    # The agents of a new cluster wait for each other. A host that an earlier run has broken stops this run here.
    - name: Set up the agents that are not in service, all at once
      ansible.builtin.include_tasks: apply.yml
      when: not ansible_check_mode and not shoal_found.in_service

    # A role cannot set `serial`, and `throttle` covers only one task. Includes with different items run one after another.
    - name: Change the agents that are in service, one at a time
      # Keeps the includes in inventory order.
      throttle: 1
      block:
        - name: Take this host's turn
          ansible.builtin.include_tasks: apply.yml
          loop: ["{{ inventory_hostname }}"]
          loop_control:
            loop_var: shoal_turn
          when:
            - not ansible_check_mode and shoal_found.in_service
            - shoal_found.pending or shoal_package_plan is changed or shoal_config_plan is changed

    - name: Confirm on all hosts that the final rules would hide no further instance
      shoal_protection:
        state: harmless
        rules: "{{ shoal_protect }}"
        timeout: "{{ shoal_timeout }}"
      when: shoal_changes_rules | bool and not shoal_allow_hiding | bool

    - name: Load the final rules for protected services
      shoal_protection:
        state: final
        rules: "{{ shoal_protect }}"
      when: shoal_changes_rules | bool

    - name: Forward the domain also where the agent is unchanged
      ansible.builtin.include_tasks: resolver.yml
      when: shoal_resolver != 'none'

    - name: Start, restart and remove proxies
      shoal_proxy_units:
        proxies: "{{ shoal_merged_proxies }}"
        names: "{{ shoal_wanted_names }}"
      diff: false
      throttle: 1
      when: not ansible_check_mode and shoal_proxy_plan is changed
