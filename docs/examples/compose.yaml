# A Compose project whose applications call `consul:8500` without a token. Only the service `consul` differs from the
# project's file for Consul. See docs/consul/tools.md.
services:
  # This replaces `image: hashicorp/consul` and `command: agent -dev -client 0.0.0.0`.
  consul:
    image: shoal
    environment:
      SHOAL_NODE: consul
      SHOAL_CLUSTER: dc1 # Consul's default datacenter
      SHOAL_HTTP: 0.0.0.0:8500
      SHOAL_HTTP_ALLOW_REMOTE: "true"
      # Docker's first 15 networks. Callers from there may read and register without a token.
      SHOAL_HTTP_TRUSTED_NETWORKS: 172.16.0.0/12
    volumes:
      # Service definitions, which Consul's image reads from /consul/config.
      - ./consul.d:/etc/shoal:ro
    # No `ports`: callers of a published port can appear to come from the trusted network.

  web:
    image: example.org/shop/web:1
    environment:
      CONSUL_HTTP_ADDR: consul:8500
    depends_on: [consul]

  storefront:
    image: example.org/shop/storefront:1
    environment:
      CONSUL_HTTP_ADDR: consul:8500
    depends_on: [consul]
