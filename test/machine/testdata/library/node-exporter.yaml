packages: [prometheus-node-exporter, curl]
prepare: add curl
answers: curl -fsS localhost:9100/metrics | grep '^node_load1 '
steps:
  - drift: systemctl stop prometheus-node-exporter
  - set: {node_exporter_collectors: [nonsense]}
    fails: unknown long flag
  - set: {node_exporter_collectors: [processes], node_exporter_port: 9101}
    check: curl -fsS localhost:9101/metrics | grep '^node_processes_pids '
  - set: {node_exporter_key: $KEY, node_exporter_certificate: $CERTIFICATE}
    check: curl -fsS --cacert /root/certificate.pem https://localhost:9101/metrics | grep '^node_load1 '
  - set: {node_exporter_users: {reader: $2a$04$abcdefghijklmnopqrstuuE5bTnpIbPdn4tIiHYrjwbfBp0xH9f6a}}
    check: test $(curl -sk -o /dev/null -w '%{http_code}' https://localhost:9101/metrics) = 401
uninstalled: test ! -e /usr/bin/prometheus-node-exporter -a ! -e /etc/prometheus/node-exporter.pem
