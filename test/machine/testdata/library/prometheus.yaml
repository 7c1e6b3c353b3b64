packages: [prometheus, curl]
prepare: add curl
settings: {prometheus_interval: 1}
answers: curl -fsS localhost:9090/api/v1/query -d 'query=up == 1' | grep '"job":"prometheus"'
steps:
  - drift: systemctl stop prometheus
  - run: systemctl show -p MainPID prometheus >/root/pid
    set: {prometheus_alerts: [{name: Broken, expr: up ==}]}
    fails: could not parse expression
  - set:
      prometheus_alerts: [{name: TargetDown, expr: up == 0, annotations: {summary: "{{ $labels.host }} is down"}}]
      prometheus_jobs: [{name: shop, hosts: [], port: 9090, options: {nonsense: 1}}]
    fails: field nonsense not found
  - set:
      prometheus_jobs:
        - {name: empty, hosts: [], port: 1}
        - name: shop
          port: 9090
          labels: {team: "no"}
          hosts: [localhost, [{name: db1, environment: Prod, address: 127.0.0.2}]]
      prometheus_alertmanagers: [{address: "::1"}]
    check: |
      curl -fsS localhost:9090/api/v1/query -d 'query=up{team="no"} == 1' | grep '"instance":"localhost:9090"'
      curl -fsS localhost:9090/api/v1/alerts | grep '"db1 is down"},"state":"firing"'
      curl -fsS localhost:9090/api/v1/alertmanagers | grep -F '[::1]:9093'
      systemctl show -p MainPID prometheus | cmp - /root/pid
  # promtool accepts this, but the server can't write to the file.
  - set: {prometheus_options: {global: {query_log_file: /root/queries}}}
    fails: undone
  - set: {prometheus_options: {}, prometheus_port: 9091}
    check: curl -fsS localhost:9091/api/v1/query -d 'query=up == 1' | grep '"instance":"127.0.0.1:9091"'
uninstalled: test ! -e /usr/bin/prometheus -a -d /var/lib/prometheus/metrics2/wal
