# Prometheus for the members of an organization. Replace the name acme, the address, and the file with the API key.
global:
  scrape_interval: 1m
  evaluation_interval: 1m

rule_files:
  - organization-alerts.yml

scrape_configs:
  - job_name: muster-acme
    scheme: https
    metrics_path: /api/organizations/acme/metrics
    authorization:
      credentials_file: /etc/prometheus/muster-key
    static_configs:
      - targets: [muster.example.com] # any node, or the load balancer: all give the same numbers
