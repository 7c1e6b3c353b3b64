#!/bin/sh
# Fails if Redis is already running or has a hand-made configuration.
is_hand_made() {
  file=$(realpath -eq "$1") && [ -f "$file" ] &&
    ! grep -qs "^ $file $(md5sum <"$file" | cut -c-32)" /var/lib/dpkg/status &&
    ! rpm -qf --dump "$file" 2>/dev/null | grep -q " $(sha256sum <"$file" | cut -c-64) "
}
main=/etc/redis/redis.conf
[ -e $main ] && ! grep -q '^# Managed by Muster' $main || exit 0
if is_hand_made $main; then
  lost="the hand-made $main would be replaced, including its addresses, port, password, users, replication and data directory"
elif systemctl -q is-active redis-server; then
  lost='the running Redis would restart, and refuse its clients unless they send redis_password'
else
  exit 0
fi
echo "$lost. Copy what you need into settings, and set redis_take_over"
exit 1
