#!/bin/sh
# Fails if the machine has time sources or clients that KEPT lacks.
! grep -qs '^# Managed by Muster' "$CHRONY" || exit 0
lost=$({
  cat "$CHRONY" /etc/ntp.conf /etc/ntpsec/ntp.conf 2>/dev/null | awk '$1 ~ /^(server|pool|peer|refclock|allow)$/ { print ($2 == "" ? $1 : $2) }'
  cat /etc/systemd/timesyncd.conf /etc/systemd/timesyncd.conf.d/*.conf 2>/dev/null | sed -n 's/^NTP=//p' | tr ' ' '\n'
} | grep -vE '^$|(^|\.)(pool\.ntp\.org|ubuntu\.com)$' | grep -vxF "$(echo "$KEPT" | tr ' ' '\n')") || exit 0
# shellcheck disable=SC2086 # splitting joins the lines
echo 'these time sources or clients would be lost:' $lost"." \
  'Add them to base_time_servers or base_time_clients, turn off base_time_sync, or set base_take_over'
exit 1
