"""The section "Containers" of docs/consul/nomad.md: a migration from real Consul, with Nomad's Docker driver."""
