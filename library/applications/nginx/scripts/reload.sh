#!/bin/sh
# Reloads the server, and fails unless it takes the new configuration.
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
