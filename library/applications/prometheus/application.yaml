description: Collects metrics from host lists, and evaluates alert rules
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}

warnings:
  - when: "${prometheus_retention_days lt 15}"
    text: Prometheus permanently deletes the metrics that are older than prometheus_retention_days

parameters:
  - key: prometheus_jobs
    description: what to scrape, in addition to Prometheus itself
    value: []
    schema:
      type: array
      items:
        type: object
        required: [name, hosts, port]
        additionalProperties: false
        properties:
          name: {type: string, pattern: '^\w[\w.-]*$', not: {enum: [prometheus]}, description: the label `job`}
          hosts:
            description: the targets, without a port
            type: array
            items: &hosts
              anyOf:
                - &host
                  type: [string, object]
                  pattern: &name '^(\w[\w.-]*|[0-9a-fA-F]*:[0-9a-fA-F]*:[0-9a-fA-F:.]*)$'
                  required: [address]
                  properties: {address: {type: string, pattern: *name}}
                - {type: array, items: *host}
          port: {type: integer, minimum: 1, maximum: 65535, description: port of the exporter}
          labels: &labels {type: object, additionalProperties: {type: string}, description: additional labels}
          options:
            type: object
            propertyNames: {not: {enum: [job_name, static_configs]}}
            description: additional keys of its `scrape_config`, such as `metrics_path`, `scheme` or `basic_auth`
  - key: prometheus_alerts
    description: alert rules
    value: []
    schema:
      type: array
      items:
        type: object
        required: [name, expr]
        additionalProperties: false
        properties:
          name: {type: string, pattern: '^[A-Za-z_]\w*$', description: name of the alert}
          expr: {type: string, minLength: 1, description: condition in PromQL}
          for: {type: string, pattern: '^(\d+[smhdw])+$', default: 0s, description: how long the condition must hold}
          labels: *labels
          annotations: {type: object, additionalProperties: {type: string}, description: descriptions such as `summary`}
  - key: prometheus_alertmanagers
    description: the Alertmanagers that receive the alerts
    value: []
    schema: {type: array, items: *hosts}
  - key: prometheus_alertmanager_port
    description: port of the Alertmanagers
    value: 9093
    schema: {type: integer, minimum: 1, maximum: 65535}
  - key: prometheus_interval
    description: seconds between two scrapes, and between two evaluations of the rules
    value: 15
    schema: {type: integer, minimum: 1}
  - key: prometheus_retention_days
    description: days to keep metrics; **lowering it deletes the older ones**
    value: 15
    schema: {type: integer, minimum: 1}
  - key: prometheus_address
    description: address to listen on; `0.0.0.0` for all
    value: 127.0.0.1
    schema: {type: string, pattern: '^[0-9a-fA-F:.]+$'}
  - key: prometheus_port
    description: port to listen on
    value: 9090
    schema: {type: integer, minimum: 1024, maximum: 65535}
  - key: prometheus_options
    description: additional keys of `prometheus.yml`, such as `remote_write`
    value: {}
    schema: {type: object, propertyNames: {not: {enum: [scrape_configs, rule_files]}}}
  - key: prometheus_take_over
    description: install even if that replaces a hand-made configuration
    value: false
    schema: {type: boolean}

packages:
  - {name: prometheus, recommends: false} # it recommends the node exporter, which listens on all addresses
  - curl

files:
  - name: alerts
    path: /etc/prometheus/muster-alerts.yml
    notify: run prometheus-reload
    validate: [promtool, check, rules, "%s"]
    source: templates/alerts.yml.ftl
  - name: config
    path: /etc/prometheus/prometheus.yml
    group: prometheus
    mode: 640
    notify: run prometheus-reload
    risky: {timeout: 900}
    validate: [promtool, check, config, "%s"]
    source: templates/prometheus.yml.ftl
  - {name: flags, path: /etc/default/prometheus, source: templates/default.ftl}

services:
  - name: prometheus
    startTimeout: 600
    health: >-
      curl -fsS --noproxy '*'
      'http://${prometheus_address?contains(":")?then("[" + prometheus_address + "]", prometheus_address)}:${prometheus_port?c}/-/ready'

commands:
  - {name: prometheus-in-use, guard: true, when: "${!prometheus_take_over}", run: {source: scripts/in-use.sh}}
  - {name: prometheus-reload, timeout: 720, run: {source: scripts/reload.sh}}
