# ```yaml
# settings:
#   haproxy_backends:
#     - {name: web1, address: 10.0.0.11}
#     - {name: web2, address: 10.0.0.12, weight: 2}
#   haproxy_backend_port: 8080
#   haproxy_check_path: /health
#   haproxy_extra_frontend: ["http-request deny if { path_beg /admin }"]
# ```
#
# Let Muster keep the list: `muster setting set haproxy_backends --hosts 'role:web env:Prod'`, or `haproxy_backends: !hosts "role:web env:Prod"` in a site.
# Until there is a backend, HAProxy answers 503. If such a list loses its last host, the change fails, and HAProxy keeps the backends that it
# has. To remove them all, set the value `[]`.
#
# For HTTPS with a certificate from Let's Encrypt, set `haproxy_acme_domains`, and add the [acme](acme.md) application to the role.
#
# `haproxy -c` must accept the configuration before it is written. A change reloads HAProxy, which keeps open connections, and fails unless
# HAProxy takes it. The old files then [return](../applications.md#risky-changes). The statistics are at `/stats`, and the metrics for Prometheus at `/metrics`; both are read-only and have no password.
#
# With SELinux, the application allows HAProxy to use any port. Debian 13's policy also needs a module of your own, because it
# denies HAProxy its master socket.
#
# The settings with `extra` in their names are copied as they are. Anyone who can set them can do anything on the machine.
#
# If `haproxy.cfg` is hand-made, the installation changes nothing and names the frontends that would stop, until you set
# `haproxy_take_over`.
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
    content: |
      # Managed by Muster. Provides what the server uses until the CA has issued its certificates. $1 is check or apply.
      # CERTIFICATES has one word for each certificate, in the form NAME=DOMAIN,DOMAIN.
      set -efu
      dir=/var/lib/muster-acme

      # Prints how many of the domains $2 the certificate in the file $1 is valid for.
      coverage() {
        openssl x509 -noout -checkend 0 -in "$1" >/dev/null 2>&1 || { echo 0; return; }
        for domain in $(echo "$2" | tr , ' '); do openssl x509 -noout -checkhost "$domain" -in "$1" || true; done | grep -c 'does match' || true
      }

      # Prints the files of the certificates that the servers use or have used, as CHAIN or CHAIN:KEY.
      candidates() {
        nginx -T 2>/dev/null | sed 's/#.*//' | tr ';{' '\n\n' | tr -d "\"'" | awk '$1 == "ssl_certificate" { chain = $2 }
          $1 == "ssl_certificate_key" { key = $2 } chain && key { print chain ":" key; chain = key = "" }'
        grep -so ' crt /[^ ]*' /etc/haproxy/haproxy.cfg | cut -d' ' -f3
        [ ! -d $dir ] || ls -t $dir | sed -n "s|.*\.pem$|$dir/&|p"
      }

      has_key() { [ "$(openssl x509 -noout -pubkey -in "${1%:*}")" = "$(openssl pkey -passin pass:none -pubout -in "${1#*:}" 2>/dev/null)" ]; }

      # Prints the candidate that best covers the domains $1, or nothing.
      best_candidate() {
        most=0
        for candidate in $(candidates); do
          count=$(coverage "${candidate%:*}" "$1")
          if [ "$count" -gt $most ] && has_key "$candidate"; then
            most=$count
            echo "$candidate"
          fi
        done | tail -n 1
      }

      umask 077
      staged=
      for certificate in $CERTIFICATES; do
        name=${certificate%%=*}
        domains=${certificate#*=}
        [ "$(coverage "$dir/$name.pem" "$domains")" = 0 ] || continue
        best=$(best_candidate "$domains")
        [ -n "$best" ] || [ ! -s "$dir/$name.pem" ] || continue
        [ "$1" = apply ] || { echo "$dir/$name.pem has no certificate for $domains"; exit 1; }

        install -d -m 755 $dir
        if [ -n "$best" ]; then
          awk '/-BEGIN CERTIFICATE-/, /-END CERTIFICATE-/' "${best%:*}"
          openssl pkey -in "${best#*:}"
        else
          openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -days 3650 -subj '/CN=Muster placeholder' -keyout -
        fi >"$dir/.$name.interim"
        staged="$staged $name"
      done

      # No file is replaced earlier, because two sites may have swapped their names.
      for name in $(printf '%s\n' $staged | sort -u); do mv "$dir/.$name.interim" "$dir/$name.pem"; done
      if [ -n "$staged" ] && command -v restorecon >/dev/null; then restorecon -R $dir; fi
  - name: certificate
    when: "${haproxy_certificate != ''}"
    path: /etc/haproxy/certificate.pem
    notify: run reload
    risky: {timeout: 120}
    mode: 600
    validate:
      - sh
      - -ec
      - |
        conf=$(mktemp)
        trap 'rm "$conf"' EXIT
        { echo "frontend test"; echo " timeout client 1s"; echo " bind :443 ssl crt $1"; } >"$conf"
        haproxy -c -f "$conf"
      - sh
      - "%s"
    content: |
      ${haproxy_certificate}
      ${haproxy_key}
  # An empty list of hosts may not remove a resource, so this file also keeps such a list from emptying a balancer that has backends.
  - name: backends
    when: "${haproxy_backends?has_content}"
    path: /etc/haproxy/backends.txt
    notify: run reload
    risky: {timeout: 120}
    content: |
      <#list haproxy_backends as server>
      ${server.address}
      </#list>
  - name: main
    path: /etc/haproxy/haproxy.cfg
    notify: run reload
    risky: {timeout: 120}
    # A summary of the error shows the last line, so the closing remarks are dropped.
    validate: [sh, -c, 'out=$(haproxy -c -f "$1" 2>&1) || { echo "$out" | grep -v "rrors* found in\|(s) found in" >&2; exit 1; }', sh, "%s"]
    content: |
      <#macro lines all indent="    ">
      <#list all as line>
      ${indent}${line}
      </#list>
      </#macro>
      <#assign acme = haproxy_acme_domains?has_content>
      <#assign http = haproxy_mode == "http" tls = acme || haproxy_certificate != "" both = (haproxy_address == "::")?then(" v4v6", "")>
      <#if haproxy_cookie != "" && !http><#stop "haproxy_cookie needs haproxy_mode http"></#if>
      <#if acme && !http><#stop "haproxy_acme_domains needs haproxy_mode http"></#if>
      # Managed by Muster.
      global
          log ${haproxy_system.log}
          chroot /var/lib/haproxy
          user haproxy
          group haproxy
          maxconn ${haproxy_connections}
          stats socket ${haproxy_system.socket} mode 660 level admin
          ssl-default-bind-options ssl-min-ver TLSv1.2 no-tls-tickets
          ssl-default-bind-ciphers ECDHE+AESGCM:ECDHE+CHACHA20
      <@lines haproxy_extra_global/>

      defaults
          log global
          mode ${haproxy_mode}
          option dontlognull
          option redispatch
          timeout connect 5s
          timeout client ${haproxy_timeout}s
          timeout server ${haproxy_timeout}s
          timeout http-request 10s
          timeout tunnel 1h

      frontend main
          option ${haproxy_mode}log
      <#if http || !tls || !haproxy_tls_only>
          bind ${haproxy_address}:${haproxy_port}${both}
      </#if>
      <#if tls>
          bind ${haproxy_address}:${haproxy_tls_port}${both} ssl<#if haproxy_certificate != ""> crt /etc/haproxy/certificate.pem</#if><#if acme> crt /var/lib/muster-acme/haproxy.pem</#if>${http?then(" alpn h2,http/1.1", "")}
      </#if>
      <#if acme>
          acl muster-acme path_beg /.well-known/acme-challenge/
          http-request allow if muster-acme
      </#if>
      <#if http && tls && haproxy_tls_only>
          http-request redirect code 301 location https://%[req.hdr(host),regsub(:[0-9]+$,)]<#if haproxy_tls_port != 443>:${haproxy_tls_port}</#if>%[pathq] unless { ssl_fc }
      </#if>
      <#if http>
          http-request set-header X-Forwarded-For %[src]
          http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
      </#if>
      <#if acme>
          use_backend muster-acme if muster-acme
      </#if>
      <@lines haproxy_extra_frontend/>
          default_backend servers
      <#if acme>
      <#assign peers = ["127.0.0.1"] + (acme_peers![])?map(p -> p?is_hash?then(p.address, p))>

      backend muster-acme
          timeout connect 2s
          timeout server 5s
      <#if peers?size gt 1>
      <#-- Concurrent challenges share the round robin, so one attempt for each server can miss the right one. -->
          retries ${(10 * peers?size)?c}
          retry-on all-retryable-errors 404
          option redispatch 1
      </#if>
      <#list peers as peer>
      <#if !peer?matches("[0-9a-fA-F:.]+")><#stop "acme_peers: each peer must be an IP address"></#if>
          server peer${peer?index} ${peer}:8402
      </#list>
      </#if>

      backend servers
          balance ${haproxy_balance}
      <#if haproxy_check_path != "">
          option httpchk GET ${haproxy_check_path}
      </#if>
      <#if haproxy_cookie != "">
          cookie ${haproxy_cookie} insert indirect nocache httponly
      </#if>
          default-server check inter ${haproxy_check_interval}s fall 3 rise 2
      <@lines haproxy_extra_backend/>
      <#list haproxy_backends![] as server>
      <#assign name = ((server.environment??)?then(server.environment + ":", "") + server.name)?replace("[^A-Za-z0-9_.:-]", "_", "r")>
          server ${name} ${server.address}:${server.port!haproxy_backend_port} weight ${server.weight!1}<#if server.backup!false> backup</#if><#if haproxy_cookie != ""> cookie ${name}</#if>
      </#list>
      <#if haproxy_stats_port != 0>

      frontend statistics
          mode http
          bind ${haproxy_stats_address}:${haproxy_stats_port}
          no log
          http-request use-service prometheus-exporter if { path /metrics }
          stats enable
          stats uri /stats
      </#if>

      <@lines haproxy_extra ""/>
services:
  - name: haproxy
    # A request to the frontend would test the backends instead.
    health: |
      <#if haproxy_stats_port != 0>
      timeout 10 bash -ec 'exec 3<>"$0"; env printf "HEAD /stats HTTP/1.0\r\n\r\n" >&3; grep -q ^HTTP/ <&3' \
        /dev/tcp/${haproxy_stats_address}/${haproxy_stats_port?c} || { echo 'HAProxy does not serve its statistics'; exit 1; }
      <#else>
      grep -qsE ":($(printf '%04X|%04X' ${haproxy_port?c} ${haproxy_tls_port?c})) [0:]+ 0A " /proc/net/tcp /proc/net/tcp6 ||
        { echo 'HAProxy does not listen on its port'; exit 1; }
      </#if>
commands:
  - name: haproxy-in-use
    guard: true
    when: "${!haproxy_take_over}"
    run: |
      is_hand_made() {
        file=$(realpath -eq "$1") && [ -f "$file" ] &&
          ! grep -qs "^ $file $(md5sum <"$file" | cut -c-32)" /var/lib/dpkg/status &&
          ! rpm -qf --dump "$file" 2>/dev/null | grep -q " $(sha256sum <"$file" | cut -c-64) "
      }
      main=/etc/haproxy/haproxy.cfg
      is_hand_made $main && ! grep -q '^# Managed by Muster' $main || exit 0
      frontends=$(awk '$1 == "frontend" || $1 == "listen" { printf " %s", $2 }' $main)
      echo "the hand-made $main would be replaced${frontends:+, and these frontends would stop:$frontends}." \
        'Copy what you need into settings, and set haproxy_take_over'
      exit 1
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
    run: |
      master=$(systemctl show -p MainPID --value haproxy)
      [ "$master" != 0 ] || exit 0
      workers() { grep -ls "^PPid:.$master\$" /proc/[0-9]*/status || true; }
      old=$(workers)
      systemctl reload haproxy
      for _ in $(seq 200); do
        if workers | grep -qvxF "${old:-none}"; then exit 0; fi
        sleep 0.1
      done
      echo "HAProxy still runs with its earlier configuration:" >&2
      journalctl -o cat -n 8 -u haproxy >&2
      exit 1
