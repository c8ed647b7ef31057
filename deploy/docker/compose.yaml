# Four validators on one machine. Their keys share a volume, so use this only for testing.
name: sequencer

x-image: &image
  build: {context: ../.., dockerfile: deploy/docker/Dockerfile}
  volumes: [data:/data]

x-validator: &validator
  <<: *image
  init: true
  restart: on-failure
  depends_on:
    init: {condition: service_completed_successfully}
  ulimits: {nofile: 8192}
  healthcheck:
    test: [CMD, python, -c, "from urllib.request import urlopen; urlopen('http://127.0.0.1:21003/health')"]
    interval: 10s
    start_period: 30s

services:
  init:
    <<: *image
    entrypoint: [sh, -ec]
    command:
      - |
        test -e net/genesis.bin || sequencer init --home net --validators a=a:21000,b=b:21000,c=c:21000,d=d:21000
        for name in a b c d; do sequencer node config set --home net/$$name rpc.listen 0.0.0.0:21003; done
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

volumes:
  data:
