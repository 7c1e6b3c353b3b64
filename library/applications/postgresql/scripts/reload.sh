#!/bin/sh
# Checks the access rules, and then reloads the server, or restarts it if an option requires that.
systemctl -q is-active "$UNIT" || exit 0
ask() { runuser -u postgres -- psql -XAt -c "$1"; }
wrong=$(ask "select 'pg_hba.conf, line ' || line_number || ': ' || error from pg_hba_file_rules where error is not null")
[ -z "$wrong" ] || { echo "$wrong" >&2; exit 1; }
# An option that needs a restart counts as an error of a reload.
pending=$(ask 'select count(*) from pg_file_settings where error is not null')
if [ "$pending" = 0 ]; then
  systemctl reload "$UNIT"
else
  systemctl restart "$UNIT"
fi
