#!/bin/sh
# Checks that the server accepts the certificate and key in the file $1.
conf=$(mktemp)
trap 'rm "$conf"' EXIT
echo "events {} http { ssl_certificate $1; ssl_certificate_key $1; server { listen unix:$conf.socket ssl; } }" >"$conf"
out=$(nginx -qt -c "$conf" 2>&1) || { echo "$out" | grep -v "test failed$" >&2; exit 1; }
