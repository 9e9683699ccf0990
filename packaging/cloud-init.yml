#cloud-config
# Adds a Debian or Ubuntu host with systemd-resolved to the cluster of docs/production.md.
# Replace PACKAGE_URL, PACKAGE_SHA256, GOSSIP_KEY and the join addresses.
write_files:
  # On most clouds, every process on the host can read user data from the metadata service. If you have a secret store,
  # remove this entry and fetch the key in runcmd, before the chown.
  - path: /etc/shoal/gossip.key
    permissions: "0600"
    content: |
      GOSSIP_KEY
  # Renamed below, because the package starts the agent before the key can belong to the agent's user.
  - path: /etc/shoal/.site.toml.new
    content: |
      bind = "private"
      join = ["10.0.0.1", "10.0.0.2", "10.0.0.3"]
      key_file = "/etc/shoal/gossip.key"
      dns = "127.0.0.1:8600"
      metrics = "private:9946"
runcmd:
  - |
    set -e
    curl -fsSL --retry 5 -o /var/cache/shoal.deb 'PACKAGE_URL'
    echo 'PACKAGE_SHA256  /var/cache/shoal.deb' | sha256sum --check
    apt-get install -y -o DPkg::Lock::Timeout=120 /var/cache/shoal.deb
    chown shoal: /etc/shoal/gossip.key
    mv /etc/shoal/.site.toml.new /etc/shoal/site.toml
    systemctl enable --now shoal-resolved
    systemctl restart shoal
    timeout 120 sh -c 'until shoal status --ready; do sleep 1; done'
