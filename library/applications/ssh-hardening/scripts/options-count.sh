#!/bin/sh
# Fails if sshd ignores one of the options.
file=/etc/ssh/sshd_config.d/00-muster.conf
[ -e $file ] || exit 0 # uninstalled
mkdir -p "$DIRECTORY"
effective=$(sshd -T)
own=$(sshd -T -f $file)
ignored=$(printf '%s\n' "$own" | grep -iE "^($(awk '/^Match / { exit } /^[A-Za-z]/ { print $1 }' $file | paste -sd'|')) " |
  grep -v '^listenaddress ' | grep -vxF "$effective") || exit 0
echo "sshd ignores options: $ignored"
echo 'begin /etc/ssh/sshd_config with the line: Include /etc/ssh/sshd_config.d/*.conf'
exit 1
