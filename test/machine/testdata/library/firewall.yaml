standIns: [ubuntu, el]
packages: [openssh-server, netcat-openbsd, iputils-ping]
# The namespace "outside" is another machine, with two addresses. The table "foreign" stands for that of Docker.
prepare: |
  if is_rhel; then add openssh-server nftables iproute nmap-ncat iputils; else add openssh-server nftables netcat-openbsd iputils-ping; fi
  systemctl disable --now firewalld 2>/dev/null || true
  nft flush ruleset
  nft add table ip foreign
  ip netns add outside
  ip link add wan type veth peer name lan netns outside
  ip address add 192.0.2.1/24 dev wan
  ip link set wan up
  ip -n outside address add 192.0.2.2/24 dev lan
  ip -n outside address add 192.0.2.3/24 dev lan
  ip -n outside link set lan up
  systemd-run --unit listener443 ip netns exec outside nc -lk 443
  echo 'ip netns exec outside nc -z -w 1 -s 192.0.2.$1 192.0.2.1 $2' >/usr/local/bin/open
  echo 'nc -z 127.0.0.1 $2 && ! open $1 $2' >/usr/local/bin/closed
  chmod +x /usr/local/bin/open /usr/local/bin/closed
answers: |
  # Ports that are in use before the installation would stop it.
  for port in 80 5432; do
    systemctl -q is-active listener$port || systemd-run --unit listener$port nc -lk $port
    timeout 10 sh -c "until nc -z 127.0.0.1 $port; do sleep 0.1; done"
  done
  open 2 22; closed 2 80
  ip netns exec outside ping -c 1 192.0.2.1
  nc -z -w 1 192.0.2.2 443
  nft list table ip foreign
steps:
  - drift: nft delete table inet muster; open 2 80
  - set: {firewall_ssh_ports: [2222]}
    fails: the firewall would close SSH
  - set: {firewall_ssh_ports: [22], firewall_tcp_ports: [80, 8000-8100], firewall_rules: [{ports: [5432], sources: [[{address: 192.0.2.3}]]}, {sources: []}]}
    check: open 2 80; open 3 5432; closed 2 5432
  - run: nft 'add chain ip foreign closed { type filter hook input priority 0; policy drop; }; add rule ip foreign closed accept'
    set: {firewall_take_over: true}
    fails: another firewall would block the ports that this one opens (the nftables table ip foreign)
  # The guard runs again, and must not object to a port that is already closed.
  - run: nft delete chain ip foreign closed; systemd-run --unit listener99 nc -lk 99; timeout 10 sh -c 'until nc -z 127.0.0.1 99; do sleep 0.1; done'
    set: {firewall_take_over: false}
  - set: {firewall_ssh_sources: [{name: jump, address: 192.0.2.3}], firewall_ping: false}
    check: open 3 22; closed 2 22; ip netns exec outside sh -c '! ping -c 1 -W 1 192.0.2.1'
  - set: {firewall_trusted_sources: [192.0.2.2], firewall_blocked_sources: [192.0.2.3]}
    check: open 2 5432; closed 3 22
uninstalled: open 3 5432; nft list table ip foreign; test -z "$(nft list tables | grep muster)"
cleanup: systemctl stop listener99 listener80 listener443 listener5432; ip netns delete outside
