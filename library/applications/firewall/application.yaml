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
    schema:
      type: array
      minItems: 1
      contains: {minItems: 1} # nothing but empty host lists would close SSH too
      items: &hosts
        anyOf: [&host {type: [string, object], required: [address]}, {type: array, items: *host}]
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
    schema: {type: array, items: *hosts}
  - key: firewall_trusted_interfaces
    description: interfaces from which every port may be reached, such as `docker0` or `wg*`
    value: []
    schema: {type: array, items: {type: string, minLength: 1}}
  - key: firewall_blocked_sources
    description: addresses and networks that may reach nothing, not even sshd
    value: []
    schema:
      type: array
      items:
        anyOf:
          - &blocked
            type: [string, object]
            pattern: &blocked-pattern '^[^/]+(/[1-9]\d*)?$'
            required: [address]
            properties: {address: {type: string, pattern: *blocked-pattern}}
          - {type: array, items: *blocked}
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
          sources: {type: array, items: *hosts, description: 'addresses and networks; all by default, and none if it is empty'}
          destinations: {type: array, items: *hosts, description: 'addresses and networks; all by default, and none if it is empty'}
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
    run: {source: scripts/in-use.sh}
  # The next two commands only check. They stop the change before the rules are loaded.
  - name: firewall-keeps-ssh
    when: "${firewall_ssh_ports?has_content}"
    environment: {OPEN: "${firewall_ssh_ports?join(' ')}"}
    readOnly: true
    check: {source: scripts/keeps-ssh.sh}
    run: {source: scripts/keeps-ssh.sh}
  - name: firewall-is-alone
    place: after-services
    interval: 60
    environment: {ADVICE: "${firewall_take_over?then('turn it off', 'turn it off, or set firewall_take_over to true')}"}
    check: {source: scripts/is-alone.sh}
    run: {source: scripts/is-alone.sh}

firewall:
  - name: firewall
    place: after-services # stopping nftables.service deletes all tables
    order: 100
    policy: {input: "${firewall_input_policy}", forward: "${firewall_forward_policy}"}
    # A rule with an empty list matches nothing. The last step replaces hosts with their addresses.
    rules: >-
      ${([
        {'action': 'drop', 'sources': firewall_blocked_sources},
        {'action': 'accept', 'ports': firewall_ssh_ports, 'sources': firewall_ssh_sources}
      ] + firewall_rules?map(rule -> {'action': 'accept'} + rule) + [
        {'action': 'accept', 'sources': firewall_trusted_sources},
        {'action': 'accept', 'protocol': 'tcp', 'ports': firewall_tcp_ports},
        {'action': 'accept', 'protocol': 'udp', 'ports': firewall_udp_ports},
        {'action': 'accept', 'protocol': 'udp', 'ports': [53], 'interface': 'podman*'},
        {'action': 'accept', 'protocol': 'tcp', 'ports': [53], 'interface': 'podman*'}
      ] + firewall_trusted_interfaces?map(name -> {'action': 'accept', 'interface': name})
        + firewall_ping?then([{'action': 'accept', 'protocol': 'icmp'}], [])
      )?map(rule -> rule + ['sources', 'destinations']?filter(key -> rule[key]??)?map(key -> {
        'key': key, 'value': rule[key]?flatten?map(host -> host?is_hash?then(host.address, host))?unique
      })?to_object)}
