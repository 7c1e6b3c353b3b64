#!/bin/sh
# Checks that the SSH configuration $1 has at most one server. A schema would also refuse the two made-up members that
# a host list has in muster render.
if [ "$(grep -c HostName "$1")" -gt 1 ]; then
  echo 'restic_server has several hosts: select only one' >&2
  exit 1
fi
