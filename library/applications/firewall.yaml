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
#   The tables of Docker and fail2ban stay. Do not enable `nftables.service`: Debian's configuration for it deletes all tables.
# * **Ports that Docker publishes are not closed by this application.** Publish them on one address, or see `docker_publish_address`.
# * A change that cuts the agent off is [undone](../applications.md#risky-changes). One that would close all ports of sshd is refused.
# * A list of sources may be a setting that selects hosts.
description: Closes all incoming ports but SSH and those that you list, with nftables
compatibility: [{type: debian, version: "12"}]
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
packages: [nftables]
commands:
  # This command only checks. It stops the change before the rules are loaded.
  - name: firewall-keeps-ssh
    when: "${firewall_ssh_ports?has_content}"
    environment: {OPEN: "${firewall_ssh_ports?join(' ')}"}
    check: |
      command -v sshd >/dev/null && [ -d /run/sshd ] || exit 0
      ports=$(sshd -T | sed -n 's/^listenaddress .*://p' | sort -u)
      for port in $ports; do
        case " $OPEN " in *" $port "*) exit 0;; esac
      done
      echo "sshd has the ports" $ports "but the firewall opens $OPEN"
      exit 1
    run: |
      echo 'the firewall would close SSH: add the port of sshd to firewall_ssh_ports' >&2
      exit 1
firewall:
  - name: firewall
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
        {'action': 'accept', 'protocol': 'udp', 'ports': firewall_udp_ports}
      ] + firewall_trusted_interfaces?map(name -> {'action': 'accept', 'interface': name})
        + firewall_ping?then([{'action': 'accept', 'protocol': 'icmp'}], [])
      )?filter(rule -> (rule.ports![0])?has_content && (rule.sources![0])?has_content)}
