#!/bin/sh
# Deletes the account and the certificates, except for the files that a server still uses.
rm -rf /var/lib/muster-certbot
for file in /var/lib/muster-acme/*.pem; do
  grep -qsF "$file" /etc/nginx/nginx.conf /etc/haproxy/haproxy.cfg || rm -f "$file"
done
