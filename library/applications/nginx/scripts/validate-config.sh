#!/bin/sh
out=$(nginx -qt -c "$1" 2>&1) || { echo "$out" | grep -v "test failed$" >&2; exit 1; }

sites() { awk '$1 == "server_name" { gsub(/;/, ""); n = split($0, names) }
  $1 == "root" { sub(/;/, ""); for (; n > 1; n--) print names[n], $2 }' "$1"; }
for name in $2; do
  [ ! -e "/var/www/$name" ] || continue
  for domain in $(sites "$1" | awk -v root="/var/www/$name" '$2 == root { print $1 }'); do
    old=$(sites /etc/nginx/nginx.conf | awk -v domain="$domain" '$1 == domain { print $2; exit }')
    if [ ! -d "$old" ] || grep -qF "root $old;" "$1"; then continue; fi
    grep -rqv "^$(basename "$old") on " "$old" || continue
    echo "$domain would stop serving the files in $old: set the site's root, or copy them to /var/www/$name" >&2
    exit 1
  done
done
