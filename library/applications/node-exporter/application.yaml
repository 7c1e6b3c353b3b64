description: Serves the metrics of the machine to Prometheus
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}

parameters:
  - key: node_exporter_address
    description: address to listen on; empty for all
    value: ""
    schema: {type: string, pattern: '^[0-9a-fA-F:.]*$'}
  - key: node_exporter_port
    description: port to listen on
    value: 9100
    schema: {type: integer, minimum: 1024, maximum: 65535}
  - key: node_exporter_collectors
    description: collectors to enable besides the default ones
    value: []
    schema: {type: array, items: {type: string, pattern: '^[a-z0-9_]+$'}}
  - key: node_exporter_disabled_collectors
    description: default collectors to disable
    value: []
    schema: {type: array, items: {type: string, pattern: '^[a-z0-9_]+$'}}
  - key: node_exporter_textfile_directory
    description: directory whose `*.prom` files are served, too
    value: /var/lib/prometheus/node-exporter
    schema: {type: string, pattern: '^/[\w./-]+$'}
  - key: node_exporter_flags
    description: additional flags without their dashes, and their values
    value: {}
    schema:
      type: object
      propertyNames: {pattern: '^[a-z][\w.-]*$'}
      additionalProperties: {type: [string, number, boolean], pattern: '^[^\x00-\x1f]*$'}
  - key: node_exporter_certificate
    description: certificate with its chain, as PEM; with it only HTTPS is served
    value: ""
    schema: {type: string}
  - key: node_exporter_key
    description: private key of the certificate, as PEM
    value: ""
    schema: {type: string, secret: true}
  - key: node_exporter_users
    description: users who may read the metrics, with the bcrypt hashes of their passwords; if it is empty, anyone can read them
    value: {}
    schema: {type: object, additionalProperties: {type: string, secret: true, pattern: '^\$2[aby]\$'}}
  - key: node_exporter_take_over
    description: install even if hand-made flags are lost
    value: false
    schema: {type: boolean}
  - key: node_exporter_system
    description: values that differ between systems; set it if yours differs from the default
    value: "${{'ubuntu 22.04': {'web_flag': 'web.config'}}[_facts.os + ' ' + _facts.osVersion!'']!{'web_flag': 'web.config.file'}}"
    schema:
      type: object
      additionalProperties: false
      required: [web_flag]
      properties:
        web_flag: {enum: [web.config.file, web.config], description: 'the flag that names the web configuration, which version 1.5 renamed'}

packages: [prometheus-node-exporter]

directories:
  - {name: textfiles, path: "${node_exporter_textfile_directory}"}

files:
  - name: certificate
    when: "${node_exporter_certificate != ''}"
    path: /etc/prometheus/node-exporter.pem
    group: prometheus
    mode: 640
    validate: [grep, -q, PRIVATE KEY, "%s"]
    content: |
      ${node_exporter_certificate}
      ${node_exporter_key}
  - name: web
    path: /etc/prometheus/node-exporter.yml
    group: prometheus
    mode: 640
    source: templates/node-exporter.yml.ftl
  - name: flags
    path: /etc/prometheus/node-exporter.flags
    # The exporter reads an argument from each line, so no shell and no systemd sees the values. It ends at --version if it knows them all.
    validate: [sh, -c, 'exec prometheus-node-exporter "@$1" --version', sh, "%s"]
    source: templates/node-exporter.flags.ftl
  - name: defaults
    path: /etc/default/prometheus-node-exporter
    content: |
      # Managed by Muster.
      ARGS=@/etc/prometheus/node-exporter.flags

services:
  - name: prometheus-node-exporter
    # With TLS or users, the response is a refusal.
    health: {source: templates/health.sh.ftl}

commands:
  - name: node-exporter-in-use
    guard: true
    when: "${!node_exporter_take_over}"
    run: {source: scripts/in-use.sh}
