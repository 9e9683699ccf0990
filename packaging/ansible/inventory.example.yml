---
# One cluster. roles/shoal/defaults/main.yml describes every variable.
shoal:
  hosts:
    web-1:
      ansible_host: 10.0.0.1
    web-2:
      ansible_host: 10.0.0.2
    web-3:
      ansible_host: 10.0.0.3
  vars:
    shoal_package: "{{ inventory_dir }}/shoal.deb"
    # The lookup also reads a file that `ansible-vault encrypt` has encrypted.
    shoal_key: "{{ lookup('ansible.builtin.file', inventory_dir ~ '/gossip.key') }}"
    shoal_join: [10.0.0.1, 10.0.0.2, 10.0.0.3]
    shoal_settings:
      metrics: private:9946
    shoal_services:
      ssh:
        port: 22
        check: { tcp: "127.0.0.1:22", interval: 10s }
