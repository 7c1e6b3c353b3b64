#!/bin/sh
# Checks the new configuration $1. $2 is true if haproxy_backends is set, but empty.

# A new balancer may wait for its first backend, and only the machine knows whether it has had one.
if [ "$2" = true ] && [ -e /etc/haproxy/backends.txt ]; then
  echo 'haproxy_backends is empty, so HAProxy would lose its last backend: add one, or delete the setting' >&2
  exit 1
fi

# A summary of the error shows the last line, so the closing remarks are dropped.
out=$(haproxy -c -f "$1" 2>&1) || { echo "$out" | grep -v "rrors* found in\|(s) found in" >&2; exit 1; }
