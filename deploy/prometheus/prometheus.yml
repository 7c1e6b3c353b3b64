# Prometheus for the operators of a cluster. Replace the targets by the admin-listen of each node, never by a load balancer.
# Check with: promtool check config prometheus.yml
global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

# alerting:
#   alertmanagers:
#     - static_configs:
#         - targets: [alertmanager.example.com:9093]

scrape_configs:
  - job_name: muster # the alerts and the dashboard expect this name
    static_configs:
      - targets: [n1.example.com:8003, n2.example.com:8003, n3.example.com:8003]
