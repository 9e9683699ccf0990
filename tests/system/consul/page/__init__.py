"""The commands of docs/consul/migrating.md, word for word, with ACLs, TLS, Patroni and Nomad."""
