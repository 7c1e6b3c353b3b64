#!/bin/sh
# Fails if the installation would replace a hand-made configuration.
is_hand_made() {
  file=$(realpath -eq "$1") && [ -f "$file" ] &&
    ! grep -qs "^ $file $(md5sum <"$file" | cut -c-32)" /var/lib/dpkg/status &&
    ! rpm -qf --dump "$file" 2>/dev/null | grep -q " $(sha256sum <"$file" | cut -c-64) "
}
main=/etc/haproxy/haproxy.cfg
is_hand_made $main && ! grep -q '^# Managed by Muster' $main || exit 0
frontends=$(awk '$1 == "frontend" || $1 == "listen" { printf " %s", $2 }' $main)
echo "the hand-made $main would be replaced${frontends:+, and these frontends would stop:$frontends}." \
  'Copy what you need into settings, and set haproxy_take_over'
exit 1
