# Two applications, each with an agent as its sidecar. `storefront` calls `web`. See docs/integrations/containers.md.

x-agent: &agent
  image: shoal
  secrets: [gossip.key]
  # Applications wait for the first check, which the image runs only after 10 s.
  healthcheck: { test: [CMD, shoal, info, -q], interval: 2s, start_period: 60s }
  restart: unless-stopped

x-agent-settings: &agent-settings
  SHOAL_BIND: eth0 # the address that the agent advertises to other agents
  SHOAL_JOIN: web-agent,storefront-agent
  SHOAL_KEY_FILE: /run/secrets/gossip.key
  SHOAL_SOCKET_MODE: "0660"

x-application: &application
  user: "1000"
  group_add: ["7946"] # the agent's group, which may use the socket
  environment:
    SHOAL_SOCKET: /run/shoal/agent.sock
  restart: unless-stopped

services:
  web-agent:
    <<: *agent
    environment:
      <<: *agent-settings
      SHOAL_NODE: web
    volumes:
      - web-socket:/run/shoal
      - web-state:/var/lib/shoal

  web:
    <<: *application
    image: example.org/shop/web:1
    # Without --address, lookups would return the address of the agent's container.
    command:
      - sh
      - -c
      - exec shoal run web --address "$$(hostname -i)" --port 8080 --drain 2s --start-without-agent -- serve
    volumes:
      - web-socket:/run/shoal:ro
    depends_on:
      web-agent: { condition: service_healthy }

  storefront-agent:
    <<: *agent
    environment:
      <<: *agent-settings
      SHOAL_NODE: storefront
    volumes:
      - storefront-socket:/run/shoal
      - storefront-state:/var/lib/shoal

  storefront:
    <<: *application
    image: example.org/shop/storefront:1
    volumes:
      - storefront-socket:/run/shoal:ro
    depends_on:
      storefront-agent: { condition: service_healthy }

volumes:
  web-socket:
  web-state:
  storefront-socket:
  storefront-state:

secrets:
  gossip.key:
    file: ./gossip.key # must belong to user 7946
