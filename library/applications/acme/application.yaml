description: Gets and renews TLS certificates from Let's Encrypt or another ACME authority
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}

warnings:
  - when: "${acme_peers?flatten?size gt 4 && acme_server?contains('//acme-v02.api.letsencrypt.org')}"
    text: >-
      each of the more than four acme_peers requests its own certificate, but Let's Encrypt issues only five a week for
      the same names: add hosts gradually, or use another CA

parameters:
  - key: acme_email
    description: address to which the CA may send email
    value: ""
    schema: {type: string, pattern: '^([\w.%+-]+@[\w.-]+)?$'}
  - key: acme_server
    description: URL of the CA's directory; changing it replaces all certificates
    value: https://acme-v02.api.letsencrypt.org/directory
    schema: {type: string, pattern: '^https://[\w.:/\[\]%+~-]+$'}
  - key: acme_peers
    description: the hosts that serve the same names, as a host list or as IP addresses
    value: []
    schema:
      type: array
      maxItems: 50
      items:
        anyOf:
          - &host {type: [string, object], required: [address], pattern: '^[0-9a-fA-F:.]+$'}
          - {type: array, maxItems: 50, items: *host}
  - key: acme_certificates
    description: certificates for programs other than nginx and HAProxy
    value: []
    schema:
      type: array
      items:
        type: object
        required: [name, domains]
        additionalProperties: false
        properties:
          name: {type: string, pattern: '^\w[\w.-]*$', description: names its file}
          domains: {type: array, minItems: 1, maxItems: 100, items: {type: string, pattern: '^(\*\.)?\w[\w.-]*$'}, description: its host names}
  - key: acme_reload
    description: services to reload or restart after any certificate has changed, besides nginx and HAProxy
    value: []
    schema: {type: array, items: {type: string, pattern: '^\w[\w.@:-]*$'}}
  - key: acme_group
    description: group that may read the certificates with their keys
    value: root
    schema: {type: string, pattern: '^\w[\w-]*$'}
  - key: acme_proxied
    description: >-
      whether a server on port 80 passes `/.well-known/acme-challenge/` on to port 8402; otherwise certbot listens on port 80.
      By default, it is true if nginx or HAProxy requests a certificate
    schema: {type: boolean}
  - key: acme_retry
    description: time between attempts after a failed request; Let's Encrypt allows five failures an hour
    value: 20m
    schema: {type: string, pattern: '^[0-9]+[smh]$'}
  - key: acme_authenticator
    description: certbot's plugin for challenges, such as `dns-rfc2136`
    value: standalone
    schema: {type: string, pattern: '^[a-z][a-z0-9-]*$'}
  - key: acme_plugins
    description: packages with plugins, such as `python3-certbot-dns-rfc2136`
    value: []
    schema: {type: array, items: {type: string, pattern: '^python3-certbot-[a-z0-9-]+$'}}
  - key: acme_extra
    description: lines for certbot's configuration, such as `key-type = rsa`; changing them replaces all certificates
    value: []
    schema: {type: array, items: {type: string}}

packages:
  # The package certbot would add a timer for the certificates in /etc/letsencrypt, and delete them when it is purged.
  - {name: python3-certbot, recommends: false}
  - openssl
  - {name: "${item}", each: "${acme_plugins}"}
  - {name: nftables, when: &peers "${(acme_proxied!true) && acme_peers?flatten?has_content}"}

firewall:
  - name: acme
    when: *peers
    rules:
      - {action: accept, ports: [8402], sources: "${acme_peers?flatten?map(p -> p?is_hash?then(p.address, p))}"}
      - {action: reject, ports: [8402]}

files:
  # The timer runs the script without the environment of a command.
  - name: settings
    path: /etc/muster-acme.conf
    notify: []
    source: templates/muster-acme.conf.ftl
  - name: script
    path: /usr/local/sbin/muster-acme
    mode: 755
    notify: []
    verbatim: true
    source: scripts/muster-acme.sh

timers:
  - name: acme
    # Twice a day, at a time that depends on the host, because CAs are overloaded on the hour.
    calendar: >-
      <#assign n = _host.name?sha256?replace('[a-f]', '', 'r')[0..5]?number % 720>${(n / 60)?floor}/12:${n % 60}
    persistent: true
    command: [/usr/local/sbin/muster-acme, renew]

commands:
  # This command must stay last. Otherwise its failure would undo the risky steps of the change.
  - name: certificates
    place: after-services
    retry: "${acme_retry}"
    timeout: 900
    environment:
      FOR_NGINX: "${(nginx_sites![])?filter(s -> s.acme!false)?map(s -> s.name + '=' + (s.domains![s.name])?join(','))?join(' ')}"
      FOR_HAPROXY: "<#if haproxy_acme_domains?has_content>haproxy=${haproxy_acme_domains?join(',')}</#if>"
      FOR_OTHERS: "${acme_certificates?map(c -> c.name + '=' + c.domains?join(','))?join(' ')}"
      SERVER: "${acme_server}"
      EMAIL: "${acme_email}"
      GROUP: "${acme_group}"
      AUTHENTICATOR: "${acme_authenticator}"
      OPTIONS: "${acme_extra?join('\\n')}"
    check: /usr/local/sbin/muster-acme check
    run: /usr/local/sbin/muster-acme apply
    # A server doesn't start without a file that its configuration names.
    undo: {source: scripts/purge.sh}
