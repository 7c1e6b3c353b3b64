#!/bin/sh
# Reloads the server, and fails unless it takes the new configuration.
master=$(systemctl show -p MainPID --value haproxy)
[ "$master" != 0 ] || exit 0
workers() { grep -ls "^PPid:.$master\$" /proc/[0-9]*/status || true; }
old=$(workers)
systemctl reload haproxy
for _ in $(seq 200); do
  if workers | grep -qvxF "${old:-none}"; then exit 0; fi
  sleep 0.1
done
echo "HAProxy still runs with its earlier configuration:" >&2
journalctl -o cat -n 8 -u haproxy >&2
exit 1
