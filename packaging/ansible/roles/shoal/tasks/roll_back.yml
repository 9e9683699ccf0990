---
- name: Restore the previous files and package, and restart the agent
  shoal_rollback:
    package: "{{ shoal_package_path if shoal_package_plan is changed else omit }}"
  register: shoal_rollback

- name: Wait until the agent is ready again
  shoal_agent:
    state: ready
    timeout: "{{ shoal_timeout }}"
