# ```yaml
# roles:
#   web:
#     hosts: tier=web
#     applications: [nginx, acme]
#     settings:
#       nginx_sites: [{name: shop, domains: [shop.example.org], acme: true}]
# settings:
#   acme_email: ops@example.org
# ```
#
# The application runs certbot, and accepts the terms of the certificate authority (CA) for you. Each name must resolve to the host,
# and the CA must be able to reach port 80. These settings request certificates:
#
# | For | Setting | Certificate's name |
# |---|---|---|
# | [nginx](nginx.md) | `acme: true` in a site | The site's name |
# | [HAProxy](haproxy.md) | `haproxy_acme_domains` | `haproxy` |
# | Other programs | `acme_certificates`, with `acme_reload` | Its `name` |
#
# The application reads the settings of nginx and HAProxy, so don't limit them to one application. It ignores the settings of a server
# that the host doesn't have. It is always applied after the server, and a server that uses it fails on a host that lacks it.
#
# * The chain and the key are in `/var/lib/muster-acme/NAME.pem`. Keys never leave the host.
# * nginx and HAProxy never wait for the CA. Until it responds, they serve the host's existing certificate that covers the most names,
#   so you can rename a site, or switch to `acme` from your own certificate. Without one, they serve a self-signed placeholder.
# * If a request fails, for example because DNS isn't ready, the change fails with the CA's reason. The other certificates and the server's
#   new configuration stay, and Muster [retries](../resource-behavior.md#commands) the change every 20 minutes. Applications that come later in
#   the change wait for that retry, so list `acme` last.
# * `muster-acme.timer` renews the certificates and reloads the services, even while Muster is down. A placeholder, other names,
#   another CA, and less than a fifth of the lifetime left are drift.
# * A certificate that you remove stops renewing. Its files stay until it expires, so adding it again needs no request.
# * Uninstalling stops all renewals, and keeps the certificates and keys. `--purge` deletes them, except for files that a server still uses.
#
# **Several hosts behind one name.** Add `acme_peers: !hosts role:web` to the role's settings. Each host gets its own certificate, and passes
# a challenge on to port 8402 of the others until one of them responds. The application opens that port to the peers only. If you use
# firewalld or ufw, open it there too. Let's Encrypt issues five certificates a week for the same names, so plans warn about more than four peers.
#
# **Wildcards** require a DNS plugin. List its package in `acme_plugins`, set `acme_authenticator`, and put its options in `acme_extra`.
# Anyone who can set `acme_extra` can do anything on the machine.
#
# **An existing certbot setup** is left alone. The application keeps its account, certificates and logs in `/var/lib/muster-certbot`, and
# uses neither the hooks nor the `cli.ini` in `/etc/letsencrypt`. A plugin's package may install the system's `certbot.timer`, so mask that
# timer first if your own job renews the certificates in `/etc/letsencrypt`.
#
# RHEL has no certbot. To try the one from EPEL, enable that repository, and add your system to the setting `accepted_systems`.
description: Gets and renews TLS certificates from Let's Encrypt or another ACME authority
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}
warnings:
  - when: "${acme_peers?size gt 4 && acme_server?contains('//acme-v02.api.letsencrypt.org')}"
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
      items: {type: [string, object], required: [address], pattern: '^[0-9a-fA-F:.]+$'}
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
  - {name: nftables, when: &peers "${(acme_proxied!true) && acme_peers?has_content}"}
firewall:
  - name: acme
    when: *peers
    rules:
      - {action: accept, ports: [8402], sources: "${acme_peers?map(p -> p?is_hash?then(p.address, p))}"}
      - {action: reject, ports: [8402]}
files:
  # The timer runs the script without the environment of a command.
  - name: settings
    path: /etc/muster-acme.conf
    notify: []
    content: |
      # Managed by Muster.
      GROUP=${acme_group}
      RELOAD='${acme_reload?join(" ")}'
      LISTED_NAMES='${acme_certificates?map(c -> c.name)?join(" ")}'
      PROXIED=<#if acme_proxied??>${acme_proxied?c}<#else>auto</#if>
      HAS_PEERS=${acme_peers?has_content?c}
  - name: script
    path: /usr/local/sbin/muster-acme
    mode: 755
    notify: []
    verbatim: true
    content: |
      #!/bin/sh
      # Managed by Muster. FOR_NGINX, FOR_HAPROXY and FOR_OTHERS have one word for each certificate, in the form NAME=DOMAIN,DOMAIN.
      set -fu
      export LC_ALL=C
      . /etc/muster-acme.conf
      dir=/var/lib/muster-acme
      state=/var/lib/muster-certbot
      live=$state/live
      renewal=$state/renewal
      status=0

      # Prints the servers whose configuration contains $1.
      servers_with() { grep -lsF "$1" /etc/nginx/nginx.conf /etc/haproxy/haproxy.cfg | cut -d/ -f3; }

      # A server's settings can reach a host that doesn't have the server.
      proxies=$(servers_with ' muster-acme')
      CERTIFICATES=${FOR_OTHERS:-}
      case $proxies in *haproxy*) CERTIFICATES="${FOR_HAPROXY:-} $CERTIFICATES";; esac
      case $proxies in *nginx*) CERTIFICATES="${FOR_NGINX:-} $CERTIFICATES";; esac

      PORT=80
      ADDRESS=
      if [ $PROXIED = true ] || { [ $PROXIED = auto ] && [ -n "$proxies" ]; }; then
        PORT=8402
        [ $HAS_PEERS = true ] || ADDRESS=127.0.0.1
      fi

      fail() { echo "$*"; status=1; }
      names() { for wanted in $CERTIFICATES; do echo "${wanted%%=*}"; done; }
      is_served() { [ -n "$(servers_with "$dir/$1.pem")" ]; }
      is_listed() { printf '%s\n' $LISTED_NAMES | grep -qxF "$1"; }
      is_unexpired() { openssl x509 -noout -checkend 0 -in "$1" >/dev/null 2>&1; }
      contents() { cat "$live/muster-$1/fullchain.pem" "$live/muster-$1/privkey.pem"; }
      x509() { file=$live/muster-$1/cert.pem; shift; openssl x509 -noout -in "$file" "$@" 2>/dev/null; }
      seconds() { date +%s -d "$(x509 "$1" "$2" | cut -d= -f2)"; }
      lifetime() { echo $(($(seconds "$1" -enddate) - $(seconds "$1" -startdate))); }
      stored() { sed -n "s/^$2 = //p" "$renewal/muster-$1.conf" | tr -d '"'; }
      options_digest() { printf '%s\n' "$AUTHENTICATOR" "$OPTIONS" | sha256sum; }
      has_old_email() { [ -n "$EMAIL" ] && [ -n "$(names)" ] && [ "$(cat "$dir/.email" 2>/dev/null)" != "$EMAIL" ]; }

      # certbot has no option to skip the machine's cli.ini, whose hooks may stop the web server.
      certbot() {
        /usr/bin/python3 -Ic 'import sys
      from certbot._internal.constants import CLI_DEFAULTS
      from certbot.main import main
      CLI_DEFAULTS["config_files"].clear()
      sys.exit(main())' "$@" --non-interactive --config-dir $state --work-dir $state/work --logs-dir $state/logs --max-log-backups 100 9>&-
      }

      # A second certbot would fail instead of waiting for the first.
      lock() { install -d -m 700 $state && exec 9<$state && flock 9 || exit; }

      # Prints the names of the certificates on the machine.
      existing() {
        {
          ls "$renewal" | sed -n 's/^muster-\(.*\)\.conf$/\1/p'
          ls "$dir" | sed -n 's/\.pem$//p'
        } 2>/dev/null | sort -u
      }

      # Prints why the certificate $1 with the domains $2 has to be requested, or nothing.
      request_reason() {
        have=$(x509 "$1" -ext subjectAltName | grep -o 'DNS:[^, ]*' | cut -d: -f2 | sort -u)
        if [ -z "$have" ] || [ ! -s "$renewal/muster-$1.conf" ]; then
          echo 'the CA has not issued it yet'
        elif [ "$have" != "$(echo "$2" | tr ',A-Z' '\na-z' | sort -u)" ]; then
          echo 'it has other names:' $have
        elif [ "$(stored "$1" server)" != "$SERVER" ]; then
          echo "it is from another CA: $(stored "$1" server)"
        elif [ "$(cat "$dir/.$1.options" 2>/dev/null)" != "$(options_digest)" ]; then
          echo 'it was requested with other options'
        elif ! x509 "$1" -checkend $(($(lifetime "$1") / 5)) >/dev/null; then
          echo "its renewal is overdue, and it expires on $(x509 "$1" -enddate | cut -d= -f2)"
        fi
      }

      is_deployed() {
        contents "$1" | cmp -s - "$dir/$1.pem" && [ "$(stat -c %G:%a "$dir/$1.pem")" = "$GROUP:640" ] && [ ! -e "$dir/.$1.reload" ]
      }

      # The file NAME.reload stays if the reload fails, so that the check notices.
      deploy() {
        new=$(mktemp "$dir/.new.XXXXXX") || return
        contents "$1" >"$new" && chgrp "$GROUP" "$new" && chmod 640 "$new" && sync "$new" &&
          touch "$dir/.$1.reload" && mv "$new" "$dir/$1.pem" || { rm -f "$new"; return 1; }
        services=$(printf '%s\n' $(servers_with "$dir/$1.pem") $RELOAD | sort -u)
        [ -z "$services" ] || systemctl try-reload-or-restart $services || return
        rm "$dir/.$1.reload"
      }

      # Editing the renewal's options spares a request when the first peer arrives.
      configure_renewal() {
        conf=$renewal/muster-$1.conf
        sed -i -e '/^\(http01_port\|http01_address\|renew_before_expiry\) = /d' \
          -e "/^\[renewalparams\]/a http01_port = $PORT${ADDRESS:+\\nhttp01_address = $ADDRESS}" "$conf" || return

        # Older versions of certbot renew 30 days before the end, when a long-lived certificate is already overdue.
        days=$(($(lifetime "$1") / 3 / 86400))
        [ "$days" -le 30 ] || sed -i "1i renew_before_expiry = $days days" "$conf"
      }

      # Runs certbot, and prints one line with the reason if it fails. OPTIONS may have secrets, so they go into a file.
      run_certbot() {
        options=$(mktemp) || return
        printf '%s\n' "$OPTIONS" >"$options"
        out=$(certbot "$@" --config "$options" --server "$SERVER" 2>&1)
        result=$?
        rm -f "$options"
        [ $result != 0 ] || return 0
        detail=$(printf '%s\n' "$out" | sed -n 's/^ *Detail: //p')
        echo ${detail:-$(printf '%s\n' "$out" | grep -v '^\(Saving debug log\|Ask for help\|$\)' | tail -n 3)}
        return 1
      }

      request() {
        account=--register-unsafely-without-email
        [ -z "$EMAIL" ] || account=--email=$EMAIL
        run_certbot certonly --cert-name "muster-$1" --domains="$2" --force-renewal --renew-with-new-domains \
          --agree-tos --no-eff-email "$account" --authenticator "$AUTHENTICATOR" \
          --http-01-port "$PORT" ${ADDRESS:+--http-01-address "$ADDRESS"} --deploy-hook '/usr/local/sbin/muster-acme deploy' &&
          options_digest >"$dir/.$1.options"
      }

      check_one() {
        reason=$(request_reason "$1" "$2")
        if [ -n "$reason" ]; then
          fail "certificate $1: $reason"
        elif ! is_deployed "$1"; then
          fail "certificate $1: the services don't have its current version in $dir/$1.pem"
        fi
      }

      apply_one() {
        if [ -n "$(request_reason "$1" "$2")" ] && ! reason=$(request "$1" "$2"); then
          fail "certificate $1: $reason"
          # The server may have borrowed a better certificate than the last one with this name.
          [ ! -s "$dir/$1.pem" ] && [ -s "$renewal/muster-$1.conf" ] || return 0
        fi
        is_deployed "$1" || reason=$(deploy "$1" 2>&1) || fail "certificate $1:" $reason
      }

      renew() {
        [ -s "$renewal/muster-$1.conf" ] || return 0
        configure_renewal "$1" && certbot renew --quiet --no-random-sleep-on-renew --cert-name "muster-$1"
      }

      delete_if_expired() {
        if is_unexpired "$dir/$1.pem" || is_unexpired "$live/muster-$1/cert.pem"; then return; fi
        [ ! -e "$renewal/muster-$1.conf" ] || certbot delete --cert-name "muster-$1" || return
        rm -f "$dir/$1.pem" "$dir/.$1.options" "$dir/.$1.reload"
      }

      # Calls $1 for each certificate, even after it has failed for another one.
      each() {
        for certificate in $CERTIFICATES; do
          name=${certificate%%=*}
          if ! echo "$name" | grep -qx '\w[[:alnum:]_.-]*' || [ "$(names | grep -cxF "$name")" != 1 ]; then
            fail "certificate $name: its name is invalid, or two certificates have it: rename one"
          else
            "$1" "$name" "${certificate#*=}"
          fi
        done
        for name in $(existing | grep -vxF "$(names)"); do
          if is_served "$name"; then fail "certificate $name: a server uses it, but acme cannot read that server's settings"; fi
        done
      }

      case $1 in
      check)
        each check_one
        if [ $status = 0 ] && has_old_email; then fail 'the CA has another email address'; fi
        ;;
      apply)
        lock
        install -d -m 755 "$dir"
        [ -d $state/accounts ] || echo "$EMAIL" >"$dir/.email"
        each apply_one
        if [ $status = 0 ] && has_old_email; then
          run_certbot update_account --no-eff-email --email="$EMAIL" && echo "$EMAIL" >"$dir/.email" || status=1
        fi
        ;;
      deploy)
        deploy "${RENEWED_LINEAGE#"$live/muster-"}" || status=1
        ;;
      renew)
        lock
        for name in $(existing); do
          if is_served "$name" || is_listed "$name"; then
            renew "$name" || status=1
          else
            delete_if_expired "$name" || status=1
          fi
        done
        ;;
      *)
        fail "unknown command $1"
        ;;
      esac
      exit $status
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
    undo: |
      rm -rf /var/lib/muster-certbot
      for file in /var/lib/muster-acme/*.pem; do
        grep -qsF "$file" /etc/nginx/nginx.conf /etc/haproxy/haproxy.cfg || rm -f "$file"
      done
