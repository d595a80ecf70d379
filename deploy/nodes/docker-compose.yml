# Three nodes on this machine, with TLS and authorization, each with its own volume.
#
#   docker-compose -f deploy/nodes/docker-compose.yml up -d
#   docker-compose -f deploy/nodes/docker-compose.yml run --rm shardctl put greeting hello
#
# For clients on other machines, set SHARDKV_HOST to an IP address or name that they can reach. Use the same value
# whenever the cluster is started. docs/operations/containers.md has the other tasks.
#
# With SHARDKV_REDIS_LISTEN=127.0.0.1:6379, the first node also runs a gateway for Redis clients.
# With SHARDKV_ETCD_LISTEN=127.0.0.1:2379, it runs one for etcd clients.
#
# The containers use the host's network, so that the nodes' addresses mean the same to peers and to clients.

x-container: &container
  image: ${SHARDKV_IMAGE:-shardkv}
  pull_policy: never  # the first service builds it for all
  network_mode: host
  environment: &environment
    SHARDKV_JOIN: ${SHARDKV_HOST:-127.0.0.1}:7400,${SHARDKV_HOST:-127.0.0.1}:7500,${SHARDKV_HOST:-127.0.0.1}:7600
    SHARDKV_MEMORY: ${SHARDKV_MEMORY:-2GiB}  # of each node
  logging:
    driver: json-file
    options: {max-size: 50m, max-file: "4"}

x-node: &node
  <<: *container
  restart: unless-stopped
  stop_grace_period: 90s
  depends_on:
    token: {condition: service_completed_successfully}

x-health: &health
  interval: 30s
  timeout: 15s
  retries: 2
  start_period: 1m

services:
  # Generates the join token on the first start, then exits. To store your own token, or a new one:
  #   docker-compose -f deploy/nodes/docker-compose.yml run --rm -e SHARDKV_JOIN_TOKEN token
  token:
    <<: *container
    build:
      context: ../..
      dockerfile: deploy/Dockerfile
      network: host  # as the containers, so that the engine needs no bridge
    command:
      - sh
      - -ec
      - |
        cd /var/lib/shardkv
        [ -n "$${SHARDKV_JOIN_TOKEN:-}" ] || [ ! -s token.conf ] || exit 0
        umask 077
        echo "token = $${SHARDKV_JOIN_TOKEN:-$$(od -An -N16 -tx1 /dev/urandom | tr -d ' \n')}" >token.new
        env -u SHARDKV_JOIN_TOKEN shardkv node --config=token.new --data=unused --check
        sync token.new
        mv token.new token.conf
    volumes: ["token:/var/lib/shardkv"]

  node-1:
    <<: *node
    environment:
      <<: *environment
      SHARDKV_REDIS_LISTEN:  # from the shell, if it is set there
      SHARDKV_ETCD_LISTEN:
    command: shardkv node --config=/run/shardkv/token.conf --data=/var/lib/shardkv --listen=${SHARDKV_HOST:-127.0.0.1}:7400
    volumes: ["node-1:/var/lib/shardkv", "token:/run/shardkv:ro"]
    healthcheck:
      <<: *health
      test: >-
        cd /var/lib/shardkv/tls &&
        shardctl health ${SHARDKV_HOST:-127.0.0.1}:7400 --tls-ca=ca.pem --tls-cert=node.pem --tls-key=node.key
  node-2:
    <<: *node
    command: shardkv node --config=/run/shardkv/token.conf --data=/var/lib/shardkv --listen=${SHARDKV_HOST:-127.0.0.1}:7500
    volumes: ["node-2:/var/lib/shardkv", "token:/run/shardkv:ro"]
    healthcheck:
      <<: *health
      test: >-
        cd /var/lib/shardkv/tls &&
        shardctl health ${SHARDKV_HOST:-127.0.0.1}:7500 --tls-ca=ca.pem --tls-cert=node.pem --tls-key=node.key
  node-3:
    <<: *node
    command: shardkv node --config=/run/shardkv/token.conf --data=/var/lib/shardkv --listen=${SHARDKV_HOST:-127.0.0.1}:7600
    volumes: ["node-3:/var/lib/shardkv", "token:/run/shardkv:ro"]
    healthcheck:
      <<: *health
      test: >-
        cd /var/lib/shardkv/tls &&
        shardctl health ${SHARDKV_HOST:-127.0.0.1}:7600 --tls-ca=ca.pem --tls-cert=node.pem --tls-key=node.key

  # Creates the cluster on the first start, and saves the administrator's credentials in the volume admin.
  init:
    <<: *container
    restart: on-failure:10
    init: true  # lets the shell receive the stop signal
    command:
      - sh
      - -c
      - SHARDKV_JOIN_TOKEN=$$(sed 's/^token = //' /run/shardkv/token.conf) shardctl init --cluster=compose
    volumes: ["admin:/var/lib/shardkv", "token:/run/shardkv:ro"]  # the image's home directory holds the profile
    depends_on: [node-1, node-2, node-3]

  # Only for `run`: shardctl as the administrator.
  shardctl:
    <<: *container
    profiles: [tools]
    init: true
    entrypoint: shardctl
    volumes: ["admin:/var/lib/shardkv"]

volumes:
  token:
  admin:
  node-1:
  node-2:
  node-3:
