# ```yaml
# roles:
#   web: {hosts: tier=web, applications: [nginx, acme]}
# settings:
#   nginx_upstreams: {shop: ["10.0.0.11:8080", "10.0.0.12:8080"]}
#   nginx_sites:
#     - name: shop
#       domains: [shop.example.org]
#       acme: true
#       proxy: http://shop
#       locations:
#         - {path: /static/, root: /srv/shop, extra: ["expires 7d;"]}
#     - {name: old, domains: [example.org], redirect: "https://shop.example.org$request_uri"}
#     - {name: docs, port: 8080, allow: [10.0.0.0/8]}
# ```
#
# A site with `acme` gets its certificate from Let's Encrypt through the [acme](acme.md) application. Until then, it keeps the
# certificate that the host has for its names, or gets a self-signed placeholder.
#
# A site without `root`, `proxy` and `redirect` serves `/var/www/NAME`, and gets a start page there if it has none. If you rename
# such a site after adding files, the change is refused until you set `root` or copy the directory.
#
# All sites are in `/etc/nginx/nginx.conf`, which `nginx -t` must accept before it is written. It includes `conf.d/*.conf`, but not
# Debian's `sites-enabled`. A change reloads nginx, and fails unless nginx takes it. The old files then [return](../applications.md#risky-changes).
# nginx cannot reload another `address` for a port that it listens on, so stop it before such a change.
#
# With SELinux, the application allows the sites' ports and proxies, and labels each `root` below `/srv`. If a `root` is neither below
# `/srv` nor below `/var/www`, add an [SELinux rule](../resources/selinux.md) with the type `httpd_sys_content_t`.
#
# The settings with `extra` in their names are copied as they are. Anyone who can set them can do anything on the machine.
#
# If nginx is already in use, the installation changes nothing and names what would stop working. Set `nginx_keep_sites` to go on serving
# the existing sites, which then inherit the options of this `http` block, and `nginx_take_over` to accept the rest.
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
          allow: &allow {type: array, minItems: 1, items: {type: string, pattern: '^[0-9a-fA-F:./]+$'}, description: the only addresses and networks that may use it}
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
    description: groups of servers for `proxy` by name; each is `ADDRESS:PORT`, and may be followed by options such as `weight=2` or `backup`
    value: {}
    schema:
      type: object
      propertyNames: {pattern: '^\w[\w.-]*$'}
      additionalProperties: {type: array, minItems: 1, items: {type: string, pattern: '^[\w.:/\[\]-]+( \w+(=\w+)?)*$'}}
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
    when: "${nginx_certificate != ''}"
    path: /etc/nginx/certificate.pem
    notify: run reload
    risky: {timeout: 120}
    mode: 600
    validate:
      - sh
      - -ec
      - |
        conf=$(mktemp)
        trap 'rm "$conf"' EXIT
        echo "events {} http { ssl_certificate $1; ssl_certificate_key $1; server { listen unix:$conf.socket ssl; } }" >"$conf"
        out=$(nginx -qt -c "$conf" 2>&1) || { echo "$out" | grep -v "test failed$" >&2; exit 1; }
      - sh
      - "%s"
    content: |
      ${nginx_certificate}
      ${nginx_key}
  - name: main
    path: /etc/nginx/nginx.conf
    notify: run reload
    risky: {timeout: 120}
    validate:
      - sh
      - -c
      - |
        # A summary of the error shows the last line, so the closing remark is dropped.
        out=$(nginx -qt -c "$1" 2>&1) || { echo "$out" | grep -v "test failed$" >&2; exit 1; }

        # A renamed site would serve a start page instead of its files. $2 lists the sites that get a start page.
        sites() { awk '$1 == "server_name" { gsub(/;/, ""); n = split($0, names) }
          $1 == "root" { sub(/;/, ""); for (; n > 1; n--) print names[n], $2 }' "$1"; }
        for name in $2; do
          [ ! -e "/var/www/$name" ] || continue
          for domain in $(sites "$1" | awk -v root="/var/www/$name" '$2 == root { print $1 }'); do
            old=$(sites /etc/nginx/nginx.conf | awk -v domain="$domain" '$1 == domain { print $2; exit }')
            [ -d "$old" ] && ! grep -qF "root $old;" "$1" && grep -rqv "^$(basename "$old") on " "$old" || continue
            echo "$domain would stop serving the files in $old: set the site's root, or copy them to /var/www/$name" >&2
            exit 1
          done
        done
      - sh
      - "%s"
      - "${nginx_sites?filter(s -> !(s.root?? || s.proxy?? || s.redirect?? || s.content??))?map(s -> s.name)?join(' ')} "
    content: |
      <#macro lines all indent>
      <#list all as line>
      ${indent}${line}
      </#list>
      </#macro>
      <#macro listen site port options>
      <#local flags = options + (site.default!false)?then(" default_server", "")>
      <#if site.address??>
              listen ${site.address?contains(":")?then("[" + site.address + "]", site.address)}:${port}${flags};
      <#else>
              listen ${port}${flags};
      <#if nginx_ipv6>
              listen [::]:${port}${flags};
      </#if>
      </#if>
      </#macro>
      <#macro access of indent>
      <#if of.allow??>
      <#list of.allow as network>
      ${indent}allow ${network};
      </#list>
      ${indent}deny all;
      </#if>
      <#if of.password_file??>
      ${indent}auth_basic "Restricted";
      ${indent}auth_basic_user_file ${of.password_file};
      </#if>
      </#macro>
      <#macro target of>
      <#if of.redirect?? && of.proxy??><#stop "nginx_sites: state proxy or redirect, not both"></#if>
      <#if of.redirect??>
                  return 301 ${of.redirect};
      <#elseif of.proxy??>
                  proxy_pass ${of.proxy};
      </#if>
      </#macro>
      <#macro challenge>
              location ^~ /.well-known/acme-challenge/ {
                  allow all;
                  auth_basic off;
                  proxy_pass http://muster-acme;
                  proxy_connect_timeout 2s;
                  proxy_read_timeout 5s;
                  proxy_next_upstream error timeout http_404;
              }
      </#macro>
      # Managed by Muster.
      user ${nginx_system.user};
      pid /run/nginx.pid;
      error_log /var/log/nginx/error.log;
      worker_processes ${nginx_workers};
      worker_rlimit_nofile ${nginx_connections * 2};
      include ${nginx_system.modules}/*.conf;
      <@lines nginx_extra ""/>

      events {
          worker_connections ${nginx_connections};
      }

      http {
          include /etc/nginx/mime.types;
          default_type application/octet-stream;
          access_log /var/log/nginx/access.log;
          server_tokens off;
          server_names_hash_bucket_size 128;
          types_hash_max_size 4096;
          sendfile on;
          tcp_nopush on;
          client_max_body_size ${nginx_max_body};
          gzip ${nginx_gzip?then("on", "off")};
          gzip_vary on;
          gzip_types text/plain text/css text/xml application/javascript application/json application/xml image/svg+xml;
          ssl_protocols TLSv1.2 TLSv1.3;
          ssl_ciphers ECDHE+AESGCM:ECDHE+CHACHA20;
          ssl_session_cache shared:tls:10m;
          ssl_session_tickets off;
          map $http_upgrade $muster_connection { default upgrade; "" close; }
          proxy_http_version 1.1;
          proxy_set_header Host $host;
          proxy_set_header Upgrade $http_upgrade;
          proxy_set_header Connection $muster_connection;
          proxy_set_header X-Real-IP $remote_addr;
          proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
          proxy_set_header X-Forwarded-Proto $scheme;
      <@lines nginx_extra_http "    "/>
      <#if nginx_keep_sites>
          include /etc/nginx/conf.d/*.conf;
          include /etc/nginx/sites-enabled/*;
      </#if>
      <#list nginx_upstreams as name, servers>

          upstream ${name} {
      <#list servers as server>
              server ${server};
      </#list>
          }
      </#list>
      <#if nginx_sites?filter(s -> s.acme!false)?has_content>

          upstream muster-acme {
      <#list ["127.0.0.1"] + (acme_peers![])?map(p -> p?is_hash?then(p.address, p)) as peer>
      <#if !peer?matches("[0-9a-fA-F:.]+")><#stop "acme_peers: each peer must be an IP address"></#if>
              server ${peer?contains(":")?then("[" + peer + "]", peer)}:8402 max_fails=0;
      </#list>
          }
      </#if>
      <#list nginx_sites as site>
      <#assign acme = site.acme!false>
      <#if acme && (site.certificate_file?? || !(site.tls!true))><#stop "nginx_sites: a site with acme cannot have certificate_file or tls: false"></#if>
      <#assign pem = acme?then("/var/lib/muster-acme/" + site.name + ".pem", "/etc/nginx/certificate.pem")>
      <#assign tls = site.tls!(site.certificate_file?? || acme) names = (site.domains![site.name])?join(" ") secure = site.tls_port!443>
      <#assign redirects = tls && (site.https_only!true)>
      <#if tls && !acme && !site.certificate_file?? && nginx_certificate == ""><#stop "nginx_sites: a site with tls needs acme, nginx_certificate or certificate_file"></#if>
      <#if redirects>

          server {
      <@listen site site.port!80 ""/>
              server_name ${names};
      <#if acme>
      <@challenge/>
      <#else>
              location /.well-known/acme-challenge/ { root /var/www/acme; }
      </#if>
              location / { return 301 https://$host<#if secure != 443>:${secure}</#if>$request_uri; }
          }
      </#if>

          server {
      <#if !redirects>
      <@listen site site.port!80 ""/>
      </#if>
      <#if tls>
      <@listen site secure nginx_system.http2_directive?then(" ssl", " ssl http2")/>
      <#if nginx_system.http2_directive>
              http2 on;
      </#if>
              ssl_certificate ${site.certificate_file!pem};
              ssl_certificate_key ${site.key_file!pem};
      <#if site.hsts??>
              add_header Strict-Transport-Security "max-age=${site.hsts}" always;
      </#if>
      </#if>
              server_name ${names};
              access_log /var/log/nginx/${site.name}.access.log;
              root ${site.root!("/var/www/" + site.name)};
              index ${(site.index!["index.html"])?join(" ")};
      <@access site "        "/>
      <@lines site.extra![] "        "/>
      <#if acme && !redirects>
      <@challenge/>
      </#if>
      <#list site.locations![] as location>
              location ${location.path} {
      <#if location.root??>
                  root ${location.root};
      </#if>
      <@access location "            "/>
      <@target location/>
      <@lines location.extra![] "            "/>
              }
      </#list>
      <#if site.proxy?? || site.redirect??>
              location / {
      <@target site/>
              }
      </#if>
          }
      </#list>
      <#if !nginx_keep_sites>

          include /etc/nginx/conf.d/*.conf;
      </#if>
      }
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
    health: |
      listen=$(sed -nE 's/^ {8}listen ([][0-9a-fA-F:.]+)( default_server)?;$/\1/p' /etc/nginx/nginx.conf | head -n 1)
      case $listen in '') exit 0;; *:*) ;; *) listen=127.0.0.1:$listen;; esac
      socket=/dev/tcp/$(echo "$listen" | tr -d '[]' | sed -E 's|:([0-9]+)$|/\1|')
      timeout 10 bash -ec 'exec 3<>"$0"; env printf "OPTIONS * HTTP/1.1\r\n\r\n" >&3; read -r <&3' "$socket" ||
        { echo "nginx does not answer on $listen"; exit 1; }
commands:
  - name: nginx-in-use
    guard: true
    when: "${!nginx_take_over}"
    environment: {KEEP: "${nginx_keep_sites?c}"}
    run: |
      main=/etc/nginx/nginx.conf
      [ -e $main ] && ! grep -q '^# Managed by Muster' $main || exit 0
      is_hand_made() {
        file=$(realpath -eq "$1") && [ -f "$file" ] &&
          ! grep -qs "^ $file $(md5sum <"$file" | cut -c-32)" /var/lib/dpkg/status &&
          ! rpm -qf --dump "$file" 2>/dev/null | grep -q " $(sha256sum <"$file" | cut -c-64) "
      }
      sites= others=
      for path in /etc/nginx/sites-enabled/*; do
        if is_hand_made "$path"; then sites="$sites $path"; fi
      done
      if [ -e /etc/nginx/sites-enabled/default ] && ls /var/www/html 2>/dev/null | grep -qv '^index.nginx-'; then sites="$sites /var/www/html"; fi
      # The sites in conf.d stay, but the first of them would lose the requests for unknown names.
      for path in /etc/nginx/conf.d/*.conf; do
        if is_hand_made "$path" && grep -q '^[^#]*listen' "$path" && ! grep -q '^[^#]*default_server' "$path"; then sites="$sites $path"; fi
      done
      for path in $main /etc/nginx/default.d/*.conf $([ ! -d /etc/nginx/default.d ] || echo /usr/share/nginx/html/index.html); do
        if is_hand_made "$path"; then others="$others $path"; fi
      done
      [ "$KEEP" = false ] || sites=
      [ -n "$sites$others" ] || exit 0
      [ -z "$sites" ] || printf 'these sites would stop answering:%s. Set nginx_keep_sites to keep them. ' "$sites"
      [ -z "$others" ] || printf 'these hand-made files would lose their effect:%s. Copy what you need into settings. ' "$others"
      echo 'To install anyway, set nginx_take_over'
      exit 1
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
    run: |
      master=$(systemctl show -p MainPID --value nginx)
      [ "$master" != 0 ] || exit 0
      workers() { grep -ls "^PPid:.$master\$" /proc/[0-9]*/status || true; }
      old=$(workers)
      systemctl reload nginx
      for _ in $(seq 200); do
        if workers | grep -qvxF "${old:-none}"; then exit 0; fi
        sleep 0.1
      done
      echo "nginx still runs with its earlier configuration:" >&2
      tail -n 3 /var/log/nginx/error.log >&2
      exit 1
