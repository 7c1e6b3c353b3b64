#!/bin/sh
# Reloads sshd, or restarts its socket with the configured addresses.
ports=/etc/systemd/system/$UNIT.socket.d/zz-muster.conf
rm -f "$ports"
command -v sshd >/dev/null || exit 0 # uninstalled
systemctl reset-failed "$UNIT" "$UNIT.socket" 2>/dev/null || true
if systemctl -q is-active "$UNIT.socket" || systemctl -q is-enabled "$UNIT.socket" 2>/dev/null; then
  if grep -qsiE '^(Port|ListenAddress) ' /etc/ssh/sshd_config.d/00-muster.conf; then
    mkdir -p "$DIRECTORY" "$(dirname "$ports")"
    config=$(sshd -T)
    printf '%s\n' '# Managed by Muster.' '[Socket]' FreeBind=yes BindIPv6Only=ipv6-only ListenStream= \
      "$(echo "$config" | sed -n 's/^listenaddress /ListenStream=/p')" >"$ports"
  fi
  systemctl daemon-reload
  systemctl stop "$UNIT.socket" "$UNIT"
  systemctl start "$UNIT.socket"
elif systemctl -q is-enabled "$UNIT"; then
  systemctl reload-or-restart "$UNIT"
else
  systemctl try-reload-or-restart "$UNIT"
fi
