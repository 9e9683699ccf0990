"""The section "Containers" of docs/consul/nomad.md: a migration from real Consul, with tasks under Nomad's Docker driver."""
