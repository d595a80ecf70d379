# Made by: deploy/gen-compose.py
#
# 3 controllers and 3 groups of 3 replicas, each replica with a volume of its own.
#
#   docker-compose -f deploy/docker-compose.yml up -d
#   shardctl --controllers 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003 --cluster compose put name value
#
# With `--profile watch` Prometheus and Grafana come too, and http://127.0.0.1:7080/d/shardkv shows what the cluster does.
# With SHARDKV_HOST set to an address of this machine that others reach, clients may be elsewhere. It has to be the same
# whenever the cluster is started.
#
# The containers use the host's network, so that the addresses in the configs mean the same to peers and to clients.

x-replica: &replica
  image: ${SHARDKV_IMAGE:-shardkv}
  pull_policy: never  # the first service builds it for all
  network_mode: host
  restart: unless-stopped
  stop_grace_period: 20s
  environment:  # for shardctl in the containers, too
    SHARDKV_CLUSTER: compose
    SHARDKV_CONTROLLERS: ${SHARDKV_HOST:-127.0.0.1}:7001,${SHARDKV_HOST:-127.0.0.1}:7002,${SHARDKV_HOST:-127.0.0.1}:7003
  logging:
    driver: json-file
    options: {max-size: 50m, max-file: "4"}

services:
  controller-1:
    <<: *replica
    build:
      context: ..
      dockerfile: deploy/Dockerfile
      network: host  # as the containers, so that the engine needs no bridge
    command: >-
      shardctrler --shards 64 --id 1
      --listen ${SHARDKV_HOST:-127.0.0.1}:7001
      --peers 1=${SHARDKV_HOST:-127.0.0.1}:7001,2=${SHARDKV_HOST:-127.0.0.1}:7002,3=${SHARDKV_HOST:-127.0.0.1}:7003
      --data /var/lib/shardkv --metrics 127.0.0.1:7051
    volumes: ["controller-1:/var/lib/shardkv"]
    healthcheck:
      test: ["CMD", "shardctl", "health", "${SHARDKV_HOST:-127.0.0.1}:7001"]
      interval: 30s
      timeout: 10s
      retries: 2
  controller-2:
    <<: *replica
    command: >-
      shardctrler --shards 64 --id 2
      --listen ${SHARDKV_HOST:-127.0.0.1}:7002
      --peers 1=${SHARDKV_HOST:-127.0.0.1}:7001,2=${SHARDKV_HOST:-127.0.0.1}:7002,3=${SHARDKV_HOST:-127.0.0.1}:7003
      --data /var/lib/shardkv --metrics 127.0.0.1:7052
    volumes: ["controller-2:/var/lib/shardkv"]
    healthcheck:
      test: ["CMD", "shardctl", "health", "${SHARDKV_HOST:-127.0.0.1}:7002"]
      interval: 30s
      timeout: 10s
      retries: 2
  controller-3:
    <<: *replica
    command: >-
      shardctrler --shards 64 --id 3
      --listen ${SHARDKV_HOST:-127.0.0.1}:7003
      --peers 1=${SHARDKV_HOST:-127.0.0.1}:7001,2=${SHARDKV_HOST:-127.0.0.1}:7002,3=${SHARDKV_HOST:-127.0.0.1}:7003
      --data /var/lib/shardkv --metrics 127.0.0.1:7053
    volumes: ["controller-3:/var/lib/shardkv"]
    healthcheck:
      test: ["CMD", "shardctl", "health", "${SHARDKV_HOST:-127.0.0.1}:7003"]
      interval: 30s
      timeout: 10s
      retries: 2
  group1-1:
    <<: *replica
    command: >-
      shardkv --group 1 --id 1
      --listen ${SHARDKV_HOST:-127.0.0.1}:7101
      --peers 1=${SHARDKV_HOST:-127.0.0.1}:7101,2=${SHARDKV_HOST:-127.0.0.1}:7102,3=${SHARDKV_HOST:-127.0.0.1}:7103
      --data /var/lib/shardkv --metrics 127.0.0.1:7151
    volumes: ["group1-1:/var/lib/shardkv"]
    healthcheck:
      test: ["CMD", "shardctl", "health", "${SHARDKV_HOST:-127.0.0.1}:7101"]
      interval: 30s
      timeout: 10s
      retries: 2
  group1-2:
    <<: *replica
    command: >-
      shardkv --group 1 --id 2
      --listen ${SHARDKV_HOST:-127.0.0.1}:7102
      --peers 1=${SHARDKV_HOST:-127.0.0.1}:7101,2=${SHARDKV_HOST:-127.0.0.1}:7102,3=${SHARDKV_HOST:-127.0.0.1}:7103
      --data /var/lib/shardkv --metrics 127.0.0.1:7152
    volumes: ["group1-2:/var/lib/shardkv"]
    healthcheck:
      test: ["CMD", "shardctl", "health", "${SHARDKV_HOST:-127.0.0.1}:7102"]
      interval: 30s
      timeout: 10s
      retries: 2
  group1-3:
    <<: *replica
    command: >-
      shardkv --group 1 --id 3
      --listen ${SHARDKV_HOST:-127.0.0.1}:7103
      --peers 1=${SHARDKV_HOST:-127.0.0.1}:7101,2=${SHARDKV_HOST:-127.0.0.1}:7102,3=${SHARDKV_HOST:-127.0.0.1}:7103
      --data /var/lib/shardkv --metrics 127.0.0.1:7153
    volumes: ["group1-3:/var/lib/shardkv"]
    healthcheck:
      test: ["CMD", "shardctl", "health", "${SHARDKV_HOST:-127.0.0.1}:7103"]
      interval: 30s
      timeout: 10s
      retries: 2
  group2-1:
    <<: *replica
    command: >-
      shardkv --group 2 --id 1
      --listen ${SHARDKV_HOST:-127.0.0.1}:7201
      --peers 1=${SHARDKV_HOST:-127.0.0.1}:7201,2=${SHARDKV_HOST:-127.0.0.1}:7202,3=${SHARDKV_HOST:-127.0.0.1}:7203
      --data /var/lib/shardkv --metrics 127.0.0.1:7251
    volumes: ["group2-1:/var/lib/shardkv"]
    healthcheck:
      test: ["CMD", "shardctl", "health", "${SHARDKV_HOST:-127.0.0.1}:7201"]
      interval: 30s
      timeout: 10s
      retries: 2
  group2-2:
    <<: *replica
    command: >-
      shardkv --group 2 --id 2
      --listen ${SHARDKV_HOST:-127.0.0.1}:7202
      --peers 1=${SHARDKV_HOST:-127.0.0.1}:7201,2=${SHARDKV_HOST:-127.0.0.1}:7202,3=${SHARDKV_HOST:-127.0.0.1}:7203
      --data /var/lib/shardkv --metrics 127.0.0.1:7252
    volumes: ["group2-2:/var/lib/shardkv"]
    healthcheck:
      test: ["CMD", "shardctl", "health", "${SHARDKV_HOST:-127.0.0.1}:7202"]
      interval: 30s
      timeout: 10s
      retries: 2
  group2-3:
    <<: *replica
    command: >-
      shardkv --group 2 --id 3
      --listen ${SHARDKV_HOST:-127.0.0.1}:7203
      --peers 1=${SHARDKV_HOST:-127.0.0.1}:7201,2=${SHARDKV_HOST:-127.0.0.1}:7202,3=${SHARDKV_HOST:-127.0.0.1}:7203
      --data /var/lib/shardkv --metrics 127.0.0.1:7253
    volumes: ["group2-3:/var/lib/shardkv"]
    healthcheck:
      test: ["CMD", "shardctl", "health", "${SHARDKV_HOST:-127.0.0.1}:7203"]
      interval: 30s
      timeout: 10s
      retries: 2
  group3-1:
    <<: *replica
    command: >-
      shardkv --group 3 --id 1
      --listen ${SHARDKV_HOST:-127.0.0.1}:7301
      --peers 1=${SHARDKV_HOST:-127.0.0.1}:7301,2=${SHARDKV_HOST:-127.0.0.1}:7302,3=${SHARDKV_HOST:-127.0.0.1}:7303
      --data /var/lib/shardkv --metrics 127.0.0.1:7351
    volumes: ["group3-1:/var/lib/shardkv"]
    healthcheck:
      test: ["CMD", "shardctl", "health", "${SHARDKV_HOST:-127.0.0.1}:7301"]
      interval: 30s
      timeout: 10s
      retries: 2
  group3-2:
    <<: *replica
    command: >-
      shardkv --group 3 --id 2
      --listen ${SHARDKV_HOST:-127.0.0.1}:7302
      --peers 1=${SHARDKV_HOST:-127.0.0.1}:7301,2=${SHARDKV_HOST:-127.0.0.1}:7302,3=${SHARDKV_HOST:-127.0.0.1}:7303
      --data /var/lib/shardkv --metrics 127.0.0.1:7352
    volumes: ["group3-2:/var/lib/shardkv"]
    healthcheck:
      test: ["CMD", "shardctl", "health", "${SHARDKV_HOST:-127.0.0.1}:7302"]
      interval: 30s
      timeout: 10s
      retries: 2
  group3-3:
    <<: *replica
    command: >-
      shardkv --group 3 --id 3
      --listen ${SHARDKV_HOST:-127.0.0.1}:7303
      --peers 1=${SHARDKV_HOST:-127.0.0.1}:7301,2=${SHARDKV_HOST:-127.0.0.1}:7302,3=${SHARDKV_HOST:-127.0.0.1}:7303
      --data /var/lib/shardkv --metrics 127.0.0.1:7353
    volumes: ["group3-3:/var/lib/shardkv"]
    healthcheck:
      test: ["CMD", "shardctl", "health", "${SHARDKV_HOST:-127.0.0.1}:7303"]
      interval: 30s
      timeout: 10s
      retries: 2
  # Joins the groups, once; then it has nothing to do and ends.
  join:
    <<: *replica
    restart: on-failure
    init: true  # for a shell that is told to stop
    tmpfs: /var/lib/shardkv  # or each of these containers leaves an empty volume behind
    command: >-
      shardkv-join-once
      1=${SHARDKV_HOST:-127.0.0.1}:7101,${SHARDKV_HOST:-127.0.0.1}:7102,${SHARDKV_HOST:-127.0.0.1}:7103
      2=${SHARDKV_HOST:-127.0.0.1}:7201,${SHARDKV_HOST:-127.0.0.1}:7202,${SHARDKV_HOST:-127.0.0.1}:7203
      3=${SHARDKV_HOST:-127.0.0.1}:7301,${SHARDKV_HOST:-127.0.0.1}:7302,${SHARDKV_HOST:-127.0.0.1}:7303
    depends_on: [controller-1]
  # Only with --profile watch.
  prometheus:
    image: prom/prometheus:v2.42.0
    profiles: [watch]
    network_mode: host
    command: --config.file=/etc/prometheus/prometheus.yml --web.listen-address=127.0.0.1:7090
    volumes: ["./watch:/etc/prometheus:ro", "prometheus:/prometheus"]
  grafana:
    image: grafana/grafana:9.5.21
    profiles: [watch]
    network_mode: host
    environment:
      GF_SERVER_HTTP_ADDR: 127.0.0.1
      GF_SERVER_HTTP_PORT: 7080
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_AUTH_DISABLE_LOGIN_FORM: "true"
      GF_ANALYTICS_REPORTING_ENABLED: "false"
      GF_ANALYTICS_CHECK_FOR_UPDATES: "false"
    volumes:
      - ./watch/dashboard.json:/etc/shardkv/dashboard.json:ro
      - ./watch/grafana/datasources.yml:/etc/grafana/provisioning/datasources/shardkv.yml:ro
      - ./watch/grafana/dashboards.yml:/etc/grafana/provisioning/dashboards/shardkv.yml:ro

volumes:
  controller-1:
  controller-2:
  controller-3:
  group1-1:
  group1-2:
  group1-3:
  group2-1:
  group2-2:
  group2-3:
  group3-1:
  group3-2:
  group3-3:
  prometheus:
