#!/bin/sh
# Checks the new options $1. $2 is the service, and $3 is the directory for privilege separation.
ls /etc/ssh/ssh_host_*_key >/dev/null 2>&1 || systemctl start "$2"
mkdir -p "$3"
exec sshd -t -f "$1"
