# Three nodes with Redis, Prometheus and Grafana. See README.md.
name: weir

x-node: &node
  image: weir:0.1.0
  pull_policy: never
  environment:
    WEIR_KEY: ${WEIR_KEY:?set it to the output of `openssl rand -hex 24`}
    WEIR_STORE: redis://:${WEIR_KEY}@redis:6379
    WEIR_DURABILITY: sync
    # The ports are published only on localhost. Set up TLS before you change that.
    WEIR_ALLOW_PLAIN_HTTP: "true"
  depends_on:
    redis: {condition: service_healthy}
  networks: [default, store]
  # A node saves the sessions that Redis has lost here.
  volumes: ["recovery:/var/lib/weir"]
  mem_limit: 1g
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  restart: unless-stopped

services:
  weir-1: {<<: *node, ports: ["127.0.0.1:3000:3000"]}
  weir-2: {<<: *node, ports: ["127.0.0.1:3001:3000"]}
  weir-3: {<<: *node, ports: ["127.0.0.1:3002:3000"]}

  # Its password is the key, because on Linux every account of the host can reach a container.
  redis:
    image: redis:7.2-bookworm
    # Snapshots are off, because one that fails makes Redis reject all writes.
    command: [redis-server, /redis.conf, --appendonly, "yes", --appendfsync, always, --save, "", --maxmemory, 1gb]
    configs: [{source: redis, target: /redis.conf}]
    environment:
      REDISCLI_AUTH: ${WEIR_KEY}
    healthcheck: {test: [CMD, redis-cli, -e, ping], interval: 2s}
    networks: [store]
    volumes: ["redis:/data"]
    restart: unless-stopped

  # It has no authentication, so it listens only on the loopback address of Grafana's container.
  prometheus:
    image: prom/prometheus:v3.5.0
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --web.listen-address=127.0.0.1:9090
    network_mode: service:grafana
    depends_on:
      grafana: {condition: service_started, restart: true}
    secrets: [weir-key]
    volumes:
      - ./compose/prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../dashboards/alerts.yml:/etc/prometheus/alerts.yml:ro
    restart: unless-stopped

  grafana:
    image: grafana/grafana:12.1.0
    ports: ["127.0.0.1:3030:3000"]
    environment:
      GF_SECURITY_ADMIN_PASSWORD: ${WEIR_KEY}
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/weir.json
    volumes:
      - ./compose/datasource.yml:/etc/grafana/provisioning/datasources/weir.yml:ro
      - ./compose/dashboards.yml:/etc/grafana/provisioning/dashboards/weir.yml:ro
      - ../dashboards/grafana.json:/etc/grafana/dashboards/weir.json:ro
    restart: unless-stopped

networks:
  store: {internal: true}

configs:
  redis:
    content: requirepass ${WEIR_KEY}

secrets:
  weir-key: {environment: WEIR_KEY}

volumes:
  recovery:
  redis:
