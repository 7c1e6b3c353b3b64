ls /etc/ssh/ssh_host_*_key >/dev/null 2>&1 || systemctl start "$2"
mkdir -p "$3"
exec sshd -t -f "$1"
