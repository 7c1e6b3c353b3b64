#!/bin/sh
# Fails if another firewall is in use.
found=
if [ -d /run/systemd/system ]; then
  units=$(systemctl show -p Id,ActiveState,UnitFileState firewalld shorewall netfilter-persistent iptables ip6tables nftables)
  found=$(printf '%s\n' "$units" | awk -v RS= '/=(active|activating|enabled)(\n|$)/' | sed -n 's/^Id=\(.*\)\.service/\1/p')
fi
# The unit of ufw is active even while ufw is turned off.
if grep -qs '^ENABLED=yes' /etc/ufw/ufw.conf && LC_ALL=C ufw status 2>/dev/null | grep -qx 'Status: active'; then found="$found ufw"; fi
chains=$(nft list chains)
[ -n "$found" ] || found=$(printf '%s\n' "$chains" | awk '$1 == "table" { table = $2 " " $3 }
  /hook input/ && table != "inet muster" && (/policy drop/ || table ~ /firewalld/) { print "the nftables table " table; exit }')
[ -n "$found" ] || exit 0
# shellcheck disable=SC2086,SC2116 # echo joins the lines
echo "another firewall would block the ports that this one opens ($(echo $found)): $ADVICE"
exit 1
