#!/bin/sh
# Fails if a program listens on a port that is in neither TCP nor UDP.
! grep -qsE '"input":"(drop|reject)"' /var/lib/muster-firewall/rules.nft || exit 0
# The sockets of Podman's DNS server stay reachable.
inodes=$(for pid in $(pidof aardvark-dns); do readlink /proc/"$pid"/fd/*; done | sed -n 's/^socket:.\([0-9]*\)./\1/p' | xargs)
# closed PROTOCOL STATE RANGES: the ports that listen on more than the loopback interface, and are in none of the ranges.
# High UDP ports belong to clients, unless the kernel has opened them, as for WireGuard.
closed() {
  cat /proc/net/"$1" /proc/net/"${1}"6 2>/dev/null | awk -v inodes=" $inodes " '!index(inodes, " " $10 " ")' |
    awk -v state="$2" '$4 == state && $2 !~ /^((0+FFFF0000)?......7F|0+01000000):/ && (state == "0A" || $2 ~ /:[0-7]/ || $10 == 0) { sub(/.*:/, "0x", $2); print $2 }' |
    xargs -r printf '%d\n' | sort -nu |
    awk -v ranges="$3" -v protocol="$1" '{ for (i = split(ranges, all, " "); i; i--) { n = split(all[i], ends, "-"); if ($1 >= ends[1] + 0 && $1 <= ends[n] + 0) next }
      printf " %s/%s", $1, protocol }'
}
# Another command checks SSH. The other ports belong to DHCP and to name resolution.
ports=$(closed tcp 0A "22 5355 $TCP")$(closed udp 07 "68 546 5353 5355 $UDP")
[ -n "$ports" ] || exit 0
echo "the firewall would close ports that are in use:$ports. Add them to firewall_tcp_ports or firewall_udp_ports, or set firewall_take_over"
exit 1
