# The settings of the Prometheus service in compose.yaml.
rule_files: [alerts.yml]
scrape_configs:
  - job_name: sequencer
    scrape_interval: 10s
    static_configs:
      - targets: ["a:21003", "b:21003", "c:21003", "d:21003"]
