#!/bin/sh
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
  # shellcheck disable=SC2020 # both characters end a directive
  nginx -T 2>/dev/null | sed 's/#.*//' | tr ';{' '\n\n' | tr -d "\"'" | awk '$1 == "ssl_certificate" { chain = $2 }
    $1 == "ssl_certificate_key" { key = $2 } chain && key { print chain ":" key; chain = key = "" }'
  grep -so ' crt /[^ ]*' /etc/haproxy/haproxy.cfg | cut -d' ' -f3
  # shellcheck disable=SC2012 # the schemas allow only plain names
  [ ! -d $dir ] || ls -t $dir | sed -n "s|.*\.pem$|$dir/&|p"
}

has_key() { [ "$(openssl x509 -noout -pubkey -in "${1%:*}")" = "$(openssl pkey -passin pass:none -pubout -in "${1#*:}" 2>/dev/null)" ]; }

# Prints the candidate that best covers the domains $1, or nothing.
best_candidate() {
  most=0
  for candidate in $(candidates); do
    count=$(coverage "${candidate%:*}" "$1")
    if [ "$count" -gt "$most" ] && has_key "$candidate"; then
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
# shellcheck disable=SC2086 # it is a list of words
for name in $(printf '%s\n' $staged | sort -u); do mv "$dir/.$name.interim" "$dir/$name.pem"; done
if [ -n "$staged" ] && command -v restorecon >/dev/null; then restorecon -R $dir; fi
