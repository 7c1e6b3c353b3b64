#!/bin/sh
# Checks that sshd responds on all of its addresses.
set -f
if systemctl -q is-active "$UNIT.socket"; then
  listeners=$(systemctl show -p Listen --value "$UNIT.socket" | awk '/:[0-9]+ / { print $1 }')
else
  systemctl is-active "$UNIT"
  listeners=$(sshd -T | awk '$1 == "listenaddress" { print $2 }')
fi
[ -n "$listeners" ]
for listener in $listeners; do
  addresses=$(echo "$listener" | sed 's/:[0-9]*$//; s/^\[::\]$/127.0.0.1 ::1/' | tr -d '[]')
  # shellcheck disable=SC2086 # it is a list of words
  ssh-keyscan -T 3 -t ed25519 -p "$(echo "$listener" | sed 's/.*://')" $addresses 2>&1 | grep -q SSH-
done
