description: Serves static sites, redirects and reverse proxies, with TLS
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}
  - {type: rhel, version: "9"}

followedBy:
  - {application: acme, when: &acme "${nginx_sites?filter(s -> s.acme!false)?has_content}"}

parameters:
  - key: nginx_sites
    description: the sites
    value: [{name: default}]
    schema:
      type: array
      items:
        type: object
        required: [name]
        additionalProperties: false
        dependentRequired: {certificate_file: [key_file], key_file: [certificate_file]}
        properties:
          name: {type: string, pattern: '^\w[\w.-]*$', description: names its directory and its logs}
          domains: {type: array, minItems: 1, items: {type: string, pattern: '^[\w.*-]+$'}, description: its host names; by default its name}
          default: {type: boolean, default: false, description: it gets requests for unknown names; otherwise the first site of a port does}
          address: {type: string, pattern: '^[0-9a-fA-F:.]+$', description: address to listen on; by default all}
          port: {type: integer, minimum: 1, maximum: 65535, default: 80, description: port for HTTP}
          root: &root {type: string, pattern: '^/[\w./@+~-]*$', description: directory to serve; the path of the request is appended}
          proxy: &proxy {type: string, pattern: '^https?://[\w.:/\[\]%+~-]+$', description: 'URL to pass requests and WebSockets to; its host may be one of `nginx_upstreams`'}
          redirect: &redirect {type: string, pattern: '^(https?://|/)[\w.:/?&=%+~$@-]*$', description: 'URL to redirect to, with status 301; `$request_uri` is the path of the request'}
          content: {type: string, description: 'content of `index.html` in its directory'}
          index: {type: array, minItems: 1, items: {type: string, pattern: '^[\w.-]+$'}, default: [index.html], description: files that stand for a directory}
          acme: {type: boolean, default: false, description: 'serve HTTPS with a certificate for its host names from the application `acme`'}
          tls: {type: boolean, description: 'serve HTTPS, with `nginx_certificate` unless it has `acme` or `certificate_file`; by default true if it has one of these'}
          tls_port: {type: integer, minimum: 1, maximum: 65535, default: 443, description: port for HTTPS}
          certificate_file: {type: string, pattern: '^/[\w./@+~-]+$', description: certificate with its chain on the machine}
          key_file: {type: string, pattern: '^/[\w./@+~-]+$', description: its private key on the machine}
          https_only: {type: boolean, default: true, description: 'with TLS, redirect HTTP to HTTPS, except ACME challenges, which are in `/var/www/acme` unless it has `acme`'}
          hsts: {type: integer, minimum: 0, description: 'with TLS, seconds for which browsers shall use only HTTPS'}
          allow: &allow
            description: the only addresses and networks that may use it
            type: array
            items:
              anyOf:
                - &client
                  type: [string, object]
                  pattern: &client-pattern '^[0-9a-fA-F:./]+$'
                  required: [address]
                  properties: {address: {type: string, pattern: *client-pattern}}
                - {type: array, items: *client}
          password_file: &passwords {type: string, pattern: '^/[\w./@+~-]+$', description: file of htpasswd with the users who may use it}
          locations:
            type: array
            description: paths that are served in another way
            items:
              type: object
              required: [path]
              additionalProperties: false
              properties:
                path: {type: string, pattern: '^((=|\^~|~|~\*) )?[^\s;{}"''#]*[^\s;{}"''#\\]$', description: 'a prefix, or `= PATH`, or `~ EXPRESSION`'}
                root: *root
                proxy: *proxy
                redirect: *redirect
                allow: *allow
                password_file: *passwords
                extra: &extra {type: array, items: {type: string}, description: additional lines for its block}
          extra: *extra
  - key: nginx_workers
    description: number of worker processes, or `auto` for one per CPU
    value: auto
    schema: {anyOf: [{type: integer, minimum: 1}, {enum: [auto]}]}
  - key: nginx_connections
    description: connections of each worker
    value: 1024
    schema: {type: integer, minimum: 16}
  - key: nginx_max_body
    description: largest body of a request; 0 for any
    value: 1m
    schema: {type: string, pattern: '^[0-9]+[kmgKMG]?$'}
  - key: nginx_gzip
    description: compress text
    value: true
    schema: {type: boolean}
  - key: nginx_ipv6
    description: sites without an address listen on IPv6, too
    value: true
    schema: {type: boolean}
  - key: nginx_upstreams
    description: >-
      groups of servers for `proxy` by name; each is either a list of `ADDRESS:PORT`, with options such as `weight=2`
      or `backup`, or an object with `hosts` and `port`
    value: {}
    schema:
      type: object
      propertyNames: {pattern: '^\w[\w.-]*$'}
      additionalProperties:
        type: [array, object]
        minItems: 1
        # The template explains what to do about a host list without a port.
        items: {type: [string, object], pattern: '^[\w.:/\[\]-]+( \w+(=\w+)?)*$'}
        required: [hosts, port]
        additionalProperties: false
        properties:
          hosts:
            description: the servers, without a port
            type: array
            items:
              anyOf:
                - &server
                  type: [string, object]
                  pattern: &server-pattern '^[\w.:-]+$'
                  required: [address]
                  properties: {address: {type: string, pattern: *server-pattern}}
                - {type: array, items: *server}
          port: {type: integer, minimum: 1, maximum: 65535, description: their port}
          options: {type: string, pattern: '^\w+(=\w+)?( \w+(=\w+)?)*$', description: 'options for each server, such as `max_fails=3`'}
  - key: nginx_certificate
    description: certificate with its chain, as PEM, for sites with `tls`
    value: ""
    schema: {type: string}
  - key: nginx_key
    description: the certificate's private key, as PEM; set it before the certificate, or in the same change
    value: ""
    schema: {type: string, secret: true}
  - key: nginx_modules
    description: packages with modules, such as `libnginx-mod-stream`, or `nginx-mod-stream` on RHEL
    value: []
    schema: {type: array, items: {type: string, pattern: '^(lib)?nginx-mod-[a-z0-9-]+$'}}
  - key: nginx_extra_http
    description: additional lines for the `http` block
    value: []
    schema: {type: array, items: {type: string}}
  - key: nginx_extra
    description: additional lines outside of all blocks
    value: []
    schema: {type: array, items: {type: string}}
  - key: nginx_keep_sites
    description: also serve the hand-made sites in `sites-enabled`, and give them and those in `conf.d` precedence
    value: false
    schema: {type: boolean}
  - key: nginx_take_over
    description: install even if a hand-made configuration stops working
    value: false
    schema: {type: boolean}
  - key: nginx_system
    description: values that differ between systems; set it if yours differs from the default
    value: >-
      ${{
        'debian': {'user': 'www-data', 'modules': '/etc/nginx/modules-enabled',
                   'http2_directive': _facts.os == 'debian' && _facts.osVersion?version_at_least('13')},
        'redhat': {'user': 'nginx', 'modules': '/usr/share/nginx/modules', 'http2_directive': false}
      }[_facts.osFamily]!{}}
    schema:
      type: object
      additionalProperties: false
      required: [user, modules, http2_directive]
      properties:
        user: {type: string, pattern: '^[\w-]+$', description: the user of the worker processes}
        modules: {type: string, pattern: '^/[\w./-]+$', description: the directory whose `*.conf` files load modules}
        http2_directive: {type: boolean, description: 'whether nginx is version 1.25.1 or later, which has `http2 on`'}

packages:
  - nginx
  - {name: "${item}", each: "${nginx_modules}"}
  - {name: openssl, when: *acme}
  - {name: policycoreutils-python-utils, when: &selinux "${(_facts.selinux!'disabled') != 'disabled'}"}

selinux:
  - {name: open-files, when: *selinux, boolean: httpd_setrlimit}
  - name: proxy
    when: "${(_facts.selinux!'disabled') != 'disabled' && nginx_sites?map(s -> [s] + (s.locations![]))?flatten?filter(s -> s.proxy?? || (s.acme!false))?has_content}"
    boolean: httpd_can_network_connect
  # The policy already lets nginx listen on 80, 443 and 8080.
  - name: port
    each: >-
      ${nginx_sites?map(s -> [s.port!80, (s.tls!(s.certificate_file?? || (s.acme!false)))?then(s.tls_port!443, 443)])?flatten?unique
      ?filter(port -> ![80, 443, 8080]?seq_contains(port))}
    when: *selinux
    port: "${item}"
    type: http_port_t
  # Relabeling other directories could break the system.
  - name: root
    each: >-
      ${nginx_sites?map(s -> [s] + (s.locations![]))?flatten?map(s -> (s.root!'')?remove_ending('/'))?unique
      ?filter(root -> root?matches('/srv(/[A-Za-z0-9_][^/]*)+'))}
    when: *selinux
    path: "${item}"
    type: httpd_sys_content_t
  - name: acme
    when: "${(_facts.selinux!'disabled') != 'disabled' && nginx_sites?filter(s -> s.acme!false)?has_content}"
    path: /var/lib/muster-acme
    type: cert_t

files:
  # nginx and HAProxy have the same script.
  - name: interim-certificates
    when: *acme
    path: /usr/local/lib/muster/nginx-interim-certificates
    place: before-files
    notify: []
    verbatim: true
    source: scripts/interim-certificates.sh
  - name: validate
    path: /usr/local/lib/muster/nginx-validate
    place: before-files
    notify: []
    verbatim: true
    source: scripts/validate-config.sh
  - name: certificate
    when: "${nginx_certificate != ''}"
    path: /etc/nginx/certificate.pem
    notify: run reload
    risky: {timeout: 120}
    mode: 600
    validate: [sh, -ec, {source: scripts/validate-certificate.sh}, sh, "%s"]
    content: |
      ${nginx_certificate}
      ${nginx_key}
  - name: main
    path: /etc/nginx/nginx.conf
    notify: run reload
    risky: {timeout: 120}
    validate:
      - sh
      - /usr/local/lib/muster/nginx-validate
      - "%s"
      - "${nginx_sites?filter(s -> !(s.root?? || s.proxy?? || s.redirect?? || s.content??))?map(s -> s.name)?join(' ')} "
    source: templates/nginx.conf.ftl
  - name: page
    each: "${nginx_sites}"
    when: "${item.content?? || !(item.root?? || item.proxy?? || item.redirect??)}"
    path: "${item.root!('/var/www/' + item.name)}/index.html"
    place: after-services
    keepContent: "${!item.content??}"
    content: |
      <#if item.content??>${item.content}<#else>${item.name} on ${_host.hostname}</#if>

services:
  - name: nginx
    # nginx itself refuses this request, so the check doesn't depend on a site or its backends.
    health: {source: scripts/health.sh}

commands:
  - name: nginx-in-use
    guard: true
    when: "${!nginx_take_over}"
    environment: {KEEP: "${nginx_keep_sites?c}"}
    run: {source: scripts/in-use.sh}
  # nginx has to run before the certificate authority can reach it, and doesn't start without a certificate.
  - name: nginx-interim-certificates
    when: *acme
    place: before-files
    environment:
      CERTIFICATES: "${nginx_sites?filter(s -> s.acme!false)?map(s -> s.name + '=' + (s.domains![s.name])?join(','))?join(' ')}"
    check: sh /usr/local/lib/muster/nginx-interim-certificates check
    run: sh /usr/local/lib/muster/nginx-interim-certificates apply
  - name: reload
    # A reload reports success even if nginx cannot open a port. New workers show that it took the configuration.
    run: {source: scripts/reload.sh}
