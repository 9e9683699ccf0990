---
- name: Stop forwarding the domain from the host's resolver
  shoal_resolver:

- name: Stop and remove the proxies
  shoal_proxy_units:

- name: Leave the cluster, and remove the package, the data and the keys
  shoal_removal:

- name: Say what remains to be done
  ansible.builtin.debug:
    msg: Delete {{ inventory_hostname }} from the inventory and from shoal_join. Otherwise site.yml adds it again.
