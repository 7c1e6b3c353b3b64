#!/bin/sh
# Managed by Muster. Checks the new configuration $1.

# A summary of the error shows the last line, so the closing remark is dropped.
out=$(nginx -qt -c "$1" 2>&1) || { echo "$out" | grep -v "test failed$" >&2; exit 1; }

# A renamed site would serve a start page instead of its files. $2 lists the sites that get a start page.
sites() { awk '$1 == "server_name" { gsub(/;/, ""); n = split($0, names) }
  $1 == "root" { sub(/;/, ""); for (; n > 1; n--) print names[n], $2 }' "$1"; }
for name in $2; do
  [ ! -e "/var/www/$name" ] || continue
  for domain in $(sites "$1" | awk -v root="/var/www/$name" '$2 == root { print $1 }'); do
    old=$(sites /etc/nginx/nginx.conf | awk -v domain="$domain" '$1 == domain { print $2; exit }')
    # shellcheck disable=SC2015 # all three are conditions
    [ -d "$old" ] && ! grep -qF "root $old;" "$1" && grep -rqv "^$(basename "$old") on " "$old" || continue
    echo "$domain would stop serving the files in $old: set the site's root, or copy them to /var/www/$name" >&2
    exit 1
  done
done
