---
# Each step compares the keyring with shoal_key, so a second run continues an interrupted one.
- name: Require every agent to be ready
  shoal_agent:
    state: ready
    timeout: "{{ shoal_timeout }}"
  register: shoal_ready

- name: Require one cluster and one key
  ansible.builtin.assert:
    that:
      - shoal_ready.cluster == hostvars[ansible_play_batch[0]].shoal_ready.cluster
      - shoal_key | trim == hostvars[ansible_play_batch[0]].shoal_key | default(shoal_key) | trim
    fail_msg: Expected the same cluster and the same shoal_key on all hosts. Select one cluster with --limit.
    quiet: true

- name: Install the key on all members, then make it primary
  shoal_keyring:
    key: "{{ shoal_key }}"
    state: primary
    timeout: "{{ shoal_timeout }}"
  when: inventory_hostname == ansible_play_batch[0]

- name: Confirm on each host that all members use the key, then replace the key file
  shoal_keyring:
    key: "{{ shoal_key }}"
    state: saved
    timeout: "{{ shoal_timeout }}"

- name: Remove all other keys
  shoal_keyring:
    key: "{{ shoal_key }}"
    state: exclusive
    timeout: "{{ shoal_timeout }}"
  when: inventory_hostname == ansible_play_batch[0]
