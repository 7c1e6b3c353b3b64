#!/bin/sh
# Fails if the settings would end updates, reboots or mail that someone has configured by hand.
[ ! -e /etc/apt/apt.conf.d/52muster-updates ] || exit 0
option() { apt-config dump --no-empty --format '%v%n' "Unattended-Upgrade::$1"; }
lost=$(
  # The system's own origins are kept, except for its stable updates.
  [ "$SCOPE" = all ] || { option Origins-Pattern; option Allowed-Origins; } | grep -vxF "$ORIGINS" | awk -v scope="$SCOPE" '
    !/Debian|Ubuntu|distro_id/ || /backports|proposed/ || (/-updates/ && scope == "security") { print "updates from " $0 }'
  [ "$REBOOT" = true ] || option Automatic-Reboot | sed -nE 's/^(true|yes|1)$/automatic reboots/p'
  [ -n "$ADDRESS" ] || option Mail | sed 's/^/mail to /'
)
[ -n "$lost" ] || exit 0
echo "these would stop: $(echo "$lost" | paste -sd';' | sed 's/;/; /g'). Copy them into settings, or set automatic_updates_take_over"
exit 1
