#!/bin/sh
# Fails if SSH listens on none of the ports in OPEN.
set -f
starts() { systemctl -q is-active "$1" 2>/dev/null || systemctl -q is-enabled "$1" 2>/dev/null; }
sockets=$(ss -Htlnp)
listeners=$(printf '%s\n' "$sockets" | awk '/"(sshd|dropbear)"/ { print $4 }')
# With socket activation, systemd listens, and the ports in sshd_config have no effect.
for unit in ssh.socket sshd.socket; do
  if starts $unit; then listeners="$listeners $(systemctl show -p Listen --value $unit | awk '/:[0-9]+ / { print $1 }')"; fi
done
if [ -z "$listeners" ]; then
  starts ssh.service || starts sshd.service || exit 0
  listeners=$({ sshd -G || sshd -T; } 2>/dev/null | sed -n 's/^listenaddress //p')
fi
# shellcheck disable=SC2086,SC2116 # echo drops the spaces
if [ -z "$(echo $listeners)" ]; then
  echo 'cannot tell whether the firewall would close SSH, because sshd is enabled but does not listen: start it or disable it'
  exit 1
fi
# shellcheck disable=SC2086 # it is a list of words
ports=$(printf '%s\n' $listeners | grep -vE '^(127\.|\[::1\])' | sed 's/.*://' | sort -u)
[ -n "$ports" ] || exit 0
for port in $ports; do
  case " $OPEN " in *" $port "*) exit 0;; esac
done
# shellcheck disable=SC2086 # splitting joins the lines
echo "the firewall would close SSH, which listens on" $ports "and not on $OPEN: add its port to firewall_ssh_ports"
exit 1
