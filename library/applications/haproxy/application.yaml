description: Balances HTTP or TCP over backends, with health checks, TLS and statistics
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}
  - {type: rhel, version: "9"}

followedBy:
  - {application: acme, when: &acme "${haproxy_acme_domains?has_content}"}

parameters:
  - key: haproxy_backends
    description: the servers
    schema:
      type: array
      items:
        anyOf:
          - &backend
            type: object
            required: [name, address]
            additionalProperties: false
            properties:
              name: {type: string, minLength: 1, description: for logs and statistics}
              environment: {type: string, description: tells hosts of one name apart}
              address: {type: string, pattern: '^[\w:.-]+$', description: 'IP address, or a name that is resolved at each reload'}
              port: {type: integer, minimum: 1, maximum: 65535, description: 'if not `haproxy_backend_port`'}
              weight: {type: integer, minimum: 0, maximum: 256, default: 1, description: its share; 0 drains it}
              backup: {type: boolean, default: false, description: it is used only while all others are down}
              publicKey: {type: string, description: a host list may have it; it is not used}
          - {type: array, items: *backend}
  - key: haproxy_backend_port
    description: port of the backends
    value: 80
    schema: &port {type: integer, minimum: 1, maximum: 65535}
  - key: haproxy_address
    description: address to listen on; `::` is all of IPv4 and IPv6
    value: 0.0.0.0
    schema: &address {type: string, pattern: '^[0-9a-fA-F:.]+$'}
  - key: haproxy_port
    description: port to listen on
    value: 80
    schema: *port
  - key: haproxy_mode
    description: what is balanced
    value: http
    schema: {enum: [http, tcp]}
  - key: haproxy_balance
    description: how a backend is chosen
    value: roundrobin
    schema: {enum: [roundrobin, leastconn, source, first, random, uri]}
  - key: haproxy_cookie
    description: name of a cookie that keeps a browser with its backend; empty for none
    value: ""
    schema: {type: string, pattern: '^[\w-]*$'}
  - key: haproxy_check_path
    description: path that a healthy backend answers with 2xx or 3xx; if it is empty, it only has to accept connections
    value: "${(haproxy_mode == 'http')?then('/', '')}"
    schema: {type: string, pattern: '^(/[\w./?&=%+~-]*)?$'}
  - key: haproxy_check_interval
    description: seconds between two checks; three failures take a backend out, two successes bring it back
    value: 2
    schema: &positive {type: integer, minimum: 1}
  - key: haproxy_timeout
    description: seconds for which a client or backend may be silent
    value: 60
    schema: *positive
  - key: haproxy_connections
    description: most connections at a time
    value: 4096
    schema: *positive
  - key: haproxy_acme_domains
    description: host names for a certificate from the application `acme`; with them TLS is served, too
    value: []
    schema: {type: array, maxItems: 100, items: {type: string, pattern: '^(\*\.)?\w[\w.-]*$'}}
  - key: haproxy_certificate
    description: certificate with its chain, as PEM; with it TLS is served, too
    value: ""
    schema: {type: string}
  - key: haproxy_key
    description: the certificate's private key, as PEM; set it before the certificate, or in the same change
    value: ""
    schema: {type: string, secret: true}
  - key: haproxy_tls_port
    description: port for TLS
    value: 443
    schema: *port
  - key: haproxy_tls_only
    description: with a certificate, redirect HTTP to HTTPS; in mode `tcp`, close `haproxy_port`
    value: true
    schema: {type: boolean}
  - key: haproxy_stats_address
    description: address of the statistics
    value: 127.0.0.1
    schema: *address
  - key: haproxy_stats_port
    description: port of the statistics; 0 for none
    value: 8404
    schema: {type: integer, minimum: 0, maximum: 65535}
  - key: haproxy_extra_global
    description: additional lines for the `global` section
    value: []
    schema: &lines {type: array, items: {type: string}}
  - key: haproxy_extra_frontend
    description: additional lines for the frontend
    value: []
    schema: *lines
  - key: haproxy_extra_backend
    description: additional lines for the backend, before its servers
    value: []
    schema: *lines
  - key: haproxy_extra
    description: additional lines at the end, for other sections
    value: []
    schema: *lines
  - key: haproxy_take_over
    description: install even if that replaces a hand-made configuration
    value: false
    schema: {type: boolean}
  - key: haproxy_system
    description: values that differ between systems; set it if yours differs from the default
    value: >-
      ${{
        'debian': {'socket': '/run/haproxy/admin.sock', 'log': '/dev/log local0'},
        'redhat': {'socket': '/var/lib/haproxy/stats', 'log': 'stdout format short daemon'}
      }[_facts.osFamily]!{}}
    schema:
      type: object
      additionalProperties: false
      required: [socket, log]
      properties:
        socket: {type: string, pattern: '^/[\w./-]+$', description: the path of the administration socket}
        log: {type: string, pattern: '^[\w./: -]+$', description: the arguments of the global `log` directive}

packages:
  - haproxy
  - {name: openssl, when: *acme}
  - {name: policycoreutils-python-utils, when: &selinux "${(_facts.selinux!'disabled') != 'disabled'}"}

selinux:
  # Booleans allow the ports, because another type for a port such as 3306 would lock out its other users.
  # The policies of Debian 12 and Ubuntu 24.04 don't confine HAProxy.
  - name: ports
    each: >-
      ${((_facts.osFamily!'') == 'redhat')?then(['haproxy_connect_any'],
      ((_facts.osMajorVersion!0) gte ((_facts.os!'') == 'ubuntu')?then(25, 13))?then(['haproxy_bind_all_tcp_ports', 'haproxy_connect_all_tcp_ports'], []))}
    when: *selinux
    boolean: "${item}"
  - name: acme
    when: "${(_facts.selinux!'disabled') != 'disabled' && haproxy_acme_domains?has_content}"
    path: /var/lib/muster-acme
    type: cert_t

files:
  # nginx and HAProxy have the same script.
  - name: interim-certificates
    when: *acme
    path: /usr/local/lib/muster/haproxy-interim-certificates
    place: before-files
    notify: []
    verbatim: true
    source: scripts/interim-certificates.sh
  - name: certificate
    when: "${haproxy_certificate != ''}"
    path: /etc/haproxy/certificate.pem
    notify: run reload
    risky: {timeout: 120}
    mode: 600
    validate: [sh, -ec, {source: scripts/validate-certificate.sh}, sh, "%s"]
    content: |
      ${haproxy_certificate}
      ${haproxy_key}
  # This file tells the validation of the next one that the balancer has backends. Its removal comes after that.
  - name: backends
    when: "${(haproxy_backends![])?flatten?has_content}"
    path: /etc/haproxy/backends.txt
    notify: run reload
    risky: {timeout: 120}
    content: |
      <#list haproxy_backends?flatten as server>
      ${server.address}
      </#list>
  - name: main
    path: /etc/haproxy/haproxy.cfg
    notify: run reload
    risky: {timeout: 120}
    validate:
      - sh
      - -c
      - {source: scripts/validate-config.sh}
      - sh
      - "%s"
      - "${(haproxy_backends?? && !haproxy_backends?flatten?has_content)?c}"
    source: templates/haproxy.cfg.ftl

services:
  - name: haproxy
    # A request to the frontend would test the backends instead.
    health: {source: templates/health.sh.ftl}

commands:
  - name: haproxy-in-use
    guard: true
    when: "${!haproxy_take_over}"
    run: {source: scripts/in-use.sh}
  # HAProxy has to run before the certificate authority can reach it, and doesn't start without a certificate.
  - name: haproxy-interim-certificates
    when: *acme
    place: before-files
    environment:
      CERTIFICATES: "haproxy=${haproxy_acme_domains?join(',')}"
    check: sh /usr/local/lib/muster/haproxy-interim-certificates check
    run: sh /usr/local/lib/muster/haproxy-interim-certificates apply
  - name: reload
    # A reload reports success even if HAProxy cannot open a port. A new worker shows that it took the configuration.
    run: {source: scripts/reload.sh}
