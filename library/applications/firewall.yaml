# ```yaml
# settings:
#   firewall_tcp_ports: [80, 443]
#   firewall_ssh_sources: [192.0.2.0/24]
#   firewall_rules:
#     - {ports: [5432], sources: [10.0.0.0/8]}
# ```
#
# Without settings, only SSH and ping reach the machine. Outgoing and established connections, the loopback interface, DHCP and IPv6
# neighbor discovery pass. Then the first match decides: blocked sources, SSH, `firewall_rules`, and the other parameters.
#
# * The rules are one [`firewall` resource](../resources/firewall.md), so other applications can open their own ports.
#   The tables of Docker and fail2ban stay.
# * Another firewall, such as firewalld, ufw or `nftables.service`, would block ports that you open here, so the change fails if one is in
#   use. RHEL runs firewalld by default. Set `firewall_take_over` to turn the other firewall off. Uninstalling turns it on again.
# * **Ports that Docker publishes are not closed by this application.** Publish them on one address, or see `docker_publish_address`.
# * Containers can reach Podman's DNS server, on port 53 of the interfaces `podman*`, so they find each other by name.
# * A change that cuts the agent off is [undone](../applications.md#risky-changes). One that would close all ports on which SSH listens is
#   refused, and so is any change while these ports cannot be determined.
# * A list of sources may be a setting that selects hosts.
#
# If a program listens on a port that the rules would close, the first installation changes nothing and names the port, until you open it or
# set `firewall_take_over`. Only ports in these settings count, not those that other applications open.
description: Closes all incoming ports but SSH and those that you list, with nftables
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}
  - {type: rhel, version: "9"}
parameters:
  - key: firewall_ssh_ports
    description: ports of sshd; by default the setting `ssh_hardening_ports`, or 22. An empty list closes SSH
    value: "${ssh_hardening_ports?has_content?then(ssh_hardening_ports, [22])}"
    schema: {type: array, items: {type: integer, minimum: 1, maximum: 65535}}
  - key: firewall_ssh_sources
    description: addresses and networks that may reach sshd
    value: [0.0.0.0/0, "::/0"]
    schema: {type: array, minItems: 1, items: {type: [string, object], required: [address]}}
  - key: firewall_tcp_ports
    description: TCP ports that are open to all, as numbers or ranges such as `"8000-8100"`
    value: []
    schema: {type: array, items: {type: [integer, string]}}
  - key: firewall_udp_ports
    description: UDP ports that are open to all
    value: []
    schema: {type: array, items: {type: [integer, string]}}
  - key: firewall_trusted_sources
    description: addresses and networks that may reach every port
    value: []
    schema: {type: array, items: {type: [string, object], required: [address]}}
  - key: firewall_trusted_interfaces
    description: interfaces from which every port may be reached, such as `docker0` or `wg*`
    value: []
    schema: {type: array, items: {type: string, minLength: 1}}
  - key: firewall_blocked_sources
    description: addresses and networks that may reach nothing, not even sshd
    value: []
    schema: {type: array, items: {type: [string, object], required: [address], pattern: '^[^/]+(/[1-9]\d*)?$'}}
  - key: firewall_ping
    description: accept ICMP from all, and so ping
    value: true
    schema: {type: boolean}
  - key: firewall_rules
    description: additional rules
    value: []
    schema:
      type: array
      items:
        type: object
        additionalProperties: false
        minProperties: 1
        properties:
          action: {enum: [accept, drop, reject], default: accept, description: what happens to a new connection that matches}
          direction: {enum: [input, output, forward], default: input, description: "to, from or through the machine"}
          protocol: {enum: [tcp, udp, sctp, icmp, gre, esp, ah, vrrp], description: "tcp if there are ports, else all"}
          ports: {type: array, minItems: 1, items: {type: [integer, string]}, description: destination ports; all by default}
          sources: {type: array, minItems: 1, items: {type: string}, description: addresses and networks; all by default}
          destinations: {type: array, minItems: 1, items: {type: string}, description: addresses and networks; all by default}
          interface: {type: string, minLength: 1, description: "on which packets arrive, or leave for `output`"}
  - key: firewall_input_policy
    description: what happens to other incoming connections
    value: drop
    schema: {enum: [drop, reject, accept]}
  - key: firewall_forward_policy
    description: what happens to other connections that the machine routes; containers and virtual machines need `accept` or rules
    value: accept
    schema: {enum: [accept, drop, reject]}
  - key: firewall_take_over
    description: close ports that are in use, and stop and disable other firewalls, such as firewalld and ufw; their rules are not copied
    value: false
    schema: {type: boolean}
packages:
  - nftables
  - {name: iproute2, names: {dnf: iproute}}
services:
  - name: "${item}"
    each: [firewalld, ufw, shorewall, netfilter-persistent, iptables, ip6tables, nftables]
    when: "${firewall_take_over}"
    enabled: false
    risky: {timeout: 60}
commands:
  - name: firewall-in-use
    guard: true
    when: "${!firewall_take_over && firewall_input_policy != 'accept'}"
    environment:
      TCP: >-
        ${(firewall_ssh_ports + firewall_tcp_ports + firewall_rules?filter(rule -> (rule.direction!'input') == 'input'
        && (rule.protocol!'tcp') == 'tcp')?map(rule -> rule.ports![])?flatten)?join(' ')}
      UDP: >-
        ${(firewall_udp_ports + firewall_rules?filter(rule -> (rule.direction!'input') == 'input'
        && (rule.protocol!'tcp') == 'udp')?map(rule -> rule.ports![])?flatten)?join(' ')}
    run: |
      ! grep -qsE '"input":"(drop|reject)"' /var/lib/muster-firewall/rules.nft || exit 0
      # The sockets of Podman's DNS server stay reachable.
      inodes=$(for pid in $(pidof aardvark-dns); do readlink /proc/$pid/fd/*; done | sed -n 's/^socket:.\([0-9]*\)./\1/p' | xargs)
      # closed PROTOCOL STATE RANGES: the ports that listen on more than the loopback interface, and are in none of the ranges.
      # High UDP ports belong to clients, unless the kernel has opened them, as for WireGuard.
      closed() {
        cat /proc/net/$1 /proc/net/${1}6 2>/dev/null | awk -v inodes=" $inodes " '!index(inodes, " " $10 " ")' |
          awk -v state=$2 '$4 == state && $2 !~ /^((0+FFFF0000)?......7F|0+01000000):/ && (state == "0A" || $2 ~ /:[0-7]/ || $10 == 0) { sub(/.*:/, "0x", $2); print $2 }' |
          xargs -r printf '%d\n' | sort -nu |
          awk -v ranges="$3" -v protocol=$1 '{ for (i = split(ranges, all, " "); i; i--) { n = split(all[i], ends, "-"); if ($1 >= ends[1] + 0 && $1 <= ends[n] + 0) next }
            printf " %s/%s", $1, protocol }'
      }
      # Another command checks SSH. The other ports belong to DHCP and to name resolution.
      ports=$(closed tcp 0A "22 5355 $TCP")$(closed udp 07 "68 546 5353 5355 $UDP")
      [ -n "$ports" ] || exit 0
      echo "the firewall would close ports that are in use:$ports. Add them to firewall_tcp_ports or firewall_udp_ports, or set firewall_take_over"
      exit 1
  # The next two commands only check. They stop the change before the rules are loaded.
  - name: firewall-keeps-ssh
    when: "${firewall_ssh_ports?has_content}"
    environment: {OPEN: "${firewall_ssh_ports?join(' ')}"}
    readOnly: true
    check: &keeps-ssh |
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
      if [ -z "$(echo $listeners)" ]; then
        echo 'cannot tell whether the firewall would close SSH, because sshd is enabled but does not listen: start it or disable it'
        exit 1
      fi
      ports=$(printf '%s\n' $listeners | grep -vE '^(127\.|\[::1\])' | sed 's/.*://' | sort -u)
      [ -n "$ports" ] || exit 0
      for port in $ports; do
        case " $OPEN " in *" $port "*) exit 0;; esac
      done
      echo "the firewall would close SSH, which listens on" $ports "and not on $OPEN: add its port to firewall_ssh_ports"
      exit 1
    run: *keeps-ssh
  - name: firewall-is-alone
    place: after-services
    interval: 60
    environment: {ADVICE: "${firewall_take_over?then('turn it off', 'turn it off, or set firewall_take_over to true')}"}
    check: &alone |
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
      echo "another firewall would block the ports that this one opens ($(echo $found)): $ADVICE"
      exit 1
    run: *alone
firewall:
  - name: firewall
    place: after-services # stopping nftables.service deletes all tables
    order: 100
    policy: {input: "${firewall_input_policy}", forward: "${firewall_forward_policy}"}
    # A rule with an empty list is skipped.
    rules: >-
      ${([
        {'action': 'drop', 'sources': firewall_blocked_sources?map(s -> s?is_hash?then(s.address, s))},
        {'action': 'accept', 'ports': firewall_ssh_ports, 'sources': firewall_ssh_sources?map(s -> s?is_hash?then(s.address, s))}
      ] + firewall_rules?map(rule -> {'action': 'accept'} + rule) + [
        {'action': 'accept', 'sources': firewall_trusted_sources?map(s -> s?is_hash?then(s.address, s))},
        {'action': 'accept', 'protocol': 'tcp', 'ports': firewall_tcp_ports},
        {'action': 'accept', 'protocol': 'udp', 'ports': firewall_udp_ports},
        {'action': 'accept', 'protocol': 'udp', 'ports': [53], 'interface': 'podman*'},
        {'action': 'accept', 'protocol': 'tcp', 'ports': [53], 'interface': 'podman*'}
      ] + firewall_trusted_interfaces?map(name -> {'action': 'accept', 'interface': name})
        + firewall_ping?then([{'action': 'accept', 'protocol': 'icmp'}], [])
      )?filter(rule -> (rule.ports![0])?has_content && (rule.sources![0])?has_content)}
