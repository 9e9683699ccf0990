---
# Required:
#
# shoal_package  A .deb or .rpm file: a path on the control node, or a URL that the hosts download.
# shoal_key      The cluster's key, from `shoal keygen`. After changing it, run rotate-key.yml.
# shoal_join     A list with the addresses of about three members, the same on all hosts.

# For a URL: "sha256:DIGEST", or "sha256:URL" of a release's SHA256SUMS. Packages are not signed, so set it.
# Without a checksum, each run downloads the package again to compare it.
shoal_package_checksum: ""

# The gossip address: `private`, an interface, a network or an IP address.
shoal_bind: private

# The agent's DNS listener, to which the host's resolver forwards.
shoal_dns_address: 127.0.0.1
shoal_dns_port: 8600

# The resolver to configure: systemd-resolved, dnsmasq, unbound or none. `auto` takes the first of these that is running.
# The role never installs a resolver, because that would change how the host resolves all other names.
shoal_resolver: auto

# Any other settings of docs/configuration.md. They appear in diffs. All variables named shoal_settings_ANYTHING are merged
# into this one in alphabetical order, so give each group its own. Tables merge, and a later value or list replaces an
# earlier one.
#
#   shoal_settings:
#     http: 127.0.0.1:8500
#     tag: { zone: a }
#     access: { read: ["*", "token:dashboard"] }
shoal_settings: {}

# Service definitions (docs/services.md) by ID. `name` defaults to the ID. A service that you remove here is deregistered.
# Variables named shoal_services_ANYTHING add to this one. For the same ID, the last in alphabetical order wins.
shoal_services: {}

# Whether programs can call SERVICE.virtual.consul (docs/names.md). The role runs the unit shoal-proxy, and makes the host's
# resolver forward these names to it.
shoal_names: false

# Further flags of `shoal proxy --names`, as a list or a string, such as "--from 172.17.0.0/16". A change restarts the proxy.
shoal_names_options: []

# The linked clusters whose names, such as web.virtual.eu.consul, the resolver forwards too.
shoal_names_clusters: []

# Proxies (docs/proxy.md) by name. Each runs as the unit shoal-proxy@NAME. `listen` is required, and `service` defaults to the
# name. `tags`, `port`, `patience` and `cluster` are the flags of `shoal proxy`. A proxy that you remove here is stopped.
# Variables named shoal_proxies_ANYTHING add to this one. For the same name, the last in alphabetical order wins.
#
#   shoal_proxies:
#     cache: { listen: 16379 }
#     reports: { service: pg-read, tags: [reports], listen: "172.17.0.1:5001", patience: 30s }
shoal_proxies: {}

# Named tokens for `access`. Each is a secret, or a list of secrets that overlap during a rotation.
# A host that has had a token keeps requiring one, until you set `http_require_token: false` in shoal_settings.
#
#   shoal_tokens:
#     dashboard: "{{ vault_dashboard_token }}"
shoal_tokens: {}

# The contents of other secret files by name, such as a TLS key. Settings refer to them as /etc/shoal/ansible/NAME.
shoal_secret_files: {}

# Rules for protected services (docs/operations/protected-services.md), the same on all hosts. They appear in diffs.
#
#   shoal_protect:
#     - { services: [postgres], keys: ["ed25519:..."] }
shoal_protect: []

# The contents of files from `shoal protect keygen`, by name. Set this only for a service's providers.
# Variables named shoal_service_keys_ANYTHING add to this one. A key is deployed only while a rule lists it.
shoal_service_keys: {}

# Whether a change of these rules or keys may hide an instance that lookups return now.
shoal_allow_hiding: false

# Seconds to wait for an agent to be ready, or for a step of a key rotation to reach all members.
shoal_timeout: 60

# Whether a change may take a running agent out of its cluster.
shoal_allow_cluster_move: false

# For evict.yml: seconds until the agents reject the leaked key. Hosts that still have it 30 s earlier are cut off.
shoal_evict_seconds: "{{ 60 + 10 * ansible_play_hosts_all | length }}"
