#!/bin/sh
# Reloads Prometheus, and fails unless it takes the new configuration. systemctl only sends a signal.
systemctl -q is-active prometheus || exit 0

# Prints a page of the running server, whose address may differ from the settings during a rollback.
get() {
  pid=$(systemctl show -p MainPID --value prometheus)
  address=$(tr '\0' '\n' <"/proc/$pid/cmdline" | sed -n 's/^--web.listen-address=//p')
  curl -fs --noproxy '*' --max-time 10 "http://${address:-localhost:9090}$1"
}

last_reload() { get /metrics | grep '^prometheus_config_last_reload_success_timestamp_seconds '; }

fail() {
  echo "$1:" >&2
  journalctl -o cat -n 3 -u prometheus >&2
  exit 1
}

# The signal would kill a server that is still starting.
until get /-/ready >/dev/null; do
  systemctl -q is-active prometheus || fail 'Prometheus has stopped'
  sleep 0.5
done

old=$(last_reload)
systemctl reload prometheus
for _ in $(seq 180); do
  if new=$(last_reload) && [ "$new" != "$old" ]; then exit 0; fi
  sleep 0.5
done
fail 'Prometheus still runs with its earlier configuration'
