#!/bin/sh
# Checks that the socket of sshd, if it is in use, listens on the configured addresses.
systemctl -q is-enabled "$UNIT.socket" 2>/dev/null || exit 0
grep -qsiE '^(Port|ListenAddress) ' /etc/ssh/sshd_config.d/00-muster.conf || exit 0
mkdir -p "$DIRECTORY"
wanted=$(sshd -T | sed -n 's/^listenaddress //p' | sort)
found=$(sed -n 's/^ListenStream=\(.\)/\1/p' "/etc/systemd/system/$UNIT.socket.d/zz-muster.conf" | sort)
# shellcheck disable=SC2086 # splitting joins the lines
[ "$found" = "$wanted" ] || { echo "$UNIT.socket is not configured to listen on" $wanted; exit 1; }
