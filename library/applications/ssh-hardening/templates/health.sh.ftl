if systemctl -q is-active "${ssh_hardening_system.service}.socket"; then exit 0; fi
config=$(sshd -T)
for port in $(echo "$config" | sed -n 's/^listenaddress .*://p'); do
  grep -qsE ":$(printf %04X "$port") [0:]+ 0A " /proc/net/tcp /proc/net/tcp6 || { echo "sshd does not listen on port $port"; exit 1; }
done
