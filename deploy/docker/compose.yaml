# Four validators and Prometheus on one machine. The validators' keys share a volume, and the funded Ethereum account is
# anvil's first, whose key is public. Use this only for testing.
name: sequencer

x-image: &image
  build: {context: ../.., dockerfile: deploy/docker/Dockerfile}
  volumes: [data:/data]

x-validator: &validator
  <<: *image
  init: true
  restart: unless-stopped
  depends_on:
    init: {condition: service_completed_successfully}
  ulimits: {nofile: 8192}
  healthcheck:
    test: [CMD, python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:21003/health')"]
    interval: 10s
    # A node replays blocks before it listens. The first success ends this period.
    start_period: 10m

services:
  init:
    <<: *image
    entrypoint: [sh, -ec]
    command:
      - |
        test -e net/genesis.bin || sequencer init --home net --validators a=a:21000,b=b:21000,c=c:21000,d=d:21000 \
          --alloc 0xf39Fd6e51aad88F6F4ce6aB8827279cffFb92266
        for name in a b c d; do
          sequencer node config set --home net/$$name rpc.listen 0.0.0.0:21003 \
            rpc.allowed_hosts "['$$name', 'host.docker.internal']"
        done
  a:
    <<: *validator
    command: node --home net/a
    ports: ["127.0.0.1:8600:21003"]
  b:
    <<: *validator
    command: node --home net/b
  c:
    <<: *validator
    command: node --home net/c
  d:
    <<: *validator
    command: node --home net/d
  prometheus:
    image: docker.io/prom/prometheus:v2.53.4
    restart: unless-stopped
    command: --config.file=/etc/prometheus/prometheus.yml --storage.tsdb.path=/prometheus
    volumes:
      - ./prometheus.yml:/etc/prometheus/prometheus.yml:ro
      - ../prometheus/alerts.yml:/etc/prometheus/alerts.yml:ro
    ports: ["127.0.0.1:9090:9090"]

volumes:
  data:
