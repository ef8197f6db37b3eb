# Scrapes the shop and evaluates the alert rules of relaybus. The path of the rules is relative to this file.
global:
  scrape_interval: 15s
  evaluation_interval: 15s
rule_files:
  - ../../relaybus-otel/dashboards/relaybus.rules.yml
scrape_configs:
  - job_name: shop
    static_configs:
      - targets: ["127.0.0.1:3000"]
