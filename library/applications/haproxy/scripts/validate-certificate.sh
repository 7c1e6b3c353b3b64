#!/bin/sh
# Checks that the server accepts the certificate and key in the file $1.
conf=$(mktemp)
trap 'rm "$conf"' EXIT
{ echo "frontend test"; echo " timeout client 1s"; echo " bind :443 ssl crt $1"; } >"$conf"
haproxy -c -f "$conf"
