"""The files and commands of docs/consul/nomad.md, word for word, with real Nomad on three hosts that have no Consul."""
