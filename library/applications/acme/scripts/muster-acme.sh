#!/bin/sh
# Managed by Muster. FOR_NGINX, FOR_HAPROXY and FOR_OTHERS have one word for each certificate, in the form NAME=DOMAIN,DOMAIN.
# shellcheck disable=SC2153,SC2317 # variables come from the environment, and "each" calls functions by name
set -fu
export LC_ALL=C
# shellcheck source=/dev/null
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
if [ "$PROXIED" = true ] || { [ "$PROXIED" = auto ] && [ -n "$proxies" ]; }; then
  PORT=8402
  [ "$HAS_PEERS" = true ] || ADDRESS=127.0.0.1
fi

fail() { echo "$*"; status=1; }
names() { for wanted in $CERTIFICATES; do echo "${wanted%%=*}"; done; }
is_served() { [ -n "$(servers_with "$dir/$1.pem")" ]; }
# shellcheck disable=SC2086 # it is a list of words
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
  # shellcheck disable=SC2012 # the schemas allow only plain names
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
    # shellcheck disable=SC2086 # splitting joins the lines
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
  # shellcheck disable=SC2015 # any failed step removes the file
  contents "$1" >"$new" && chgrp "$GROUP" "$new" && chmod 640 "$new" && sync "$new" &&
    touch "$dir/.$1.reload" && mv "$new" "$dir/$1.pem" || { rm -f "$new"; return 1; }
  # shellcheck disable=SC2046,SC2086 # both are lists of words
  services=$(printf '%s\n' $(servers_with "$dir/$1.pem") $RELOAD | sort -u)
  # shellcheck disable=SC2086 # it is a list of words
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
  # shellcheck disable=SC2086 # splitting joins the lines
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
  # shellcheck disable=SC2086 # splitting joins the lines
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
