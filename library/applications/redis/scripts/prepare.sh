#!/bin/sh
# Managed by Muster. Checks the new configuration $1 of Redis, and prepares the running server for it.

# Redis cannot test a configuration, but stops at the first wrong line. That must be the one which is added here.
# Redis 8 takes an unknown directive for a module's, and refuses it only at its start. The change is then undone.
said=$({ cat "$1"; echo end-of-file; } | setpriv --reuid redis --regid redis --clear-groups redis-server - 2>&1) || true
case $said in *">>> 'end-of-file'"*) ;; *) echo "$said"; exit 1;; esac

value() { sed -n "s/^$1 //p" "$2" | tail -n 1 | tr -d '"'; }
old=/etc/redis/redis.conf
[ -e $old ] || exit 0
REDISCLI_AUTH=$(value requirepass $old)
export REDISCLI_AUTH
[ -n "$REDISCLI_AUTH" ] || unset REDISCLI_AUTH
socket=$(value unixsocket $old)
ask() { if [ -n "$socket" ]; then redis-cli -s "$socket" "$@"; else redis-cli -p "$(value port $old)" "$@"; fi; }
change() { reply=$(ask config set "$@"); [ "$reply" = OK ] || { echo "Redis refuses to change $1: $reply"; exit 1; }; }

has_keys() { systemctl -q is-active redis-server && [ "$(ask info keyspace | tr -d '\r')" != '# Keyspace' ]; }
is_replica() { grep -E '^(replicaof|slaveof) ' "$1" | tail -n 1 | grep -qiv ' no one$'; }
storage() {
  if [ "$(value appendonly "$1")" = yes ]; then
    echo log
  elif [ "$(grep '^save ' "$1" | tail -n 1)" != 'save ""' ]; then
    echo snapshot
  fi
}

# Redis starts empty if it doesn't find its files.
for default in dir=/var/lib/redis dbfilename=dump.rdb appenddirname=appendonlydir appendfilename=appendonly.aof; do
  key=${default%=*}
  [ "$(value "$key" $old | grep . || echo ${default#*=})" != "$(value "$key" "$1" | grep . || echo ${default#*=})" ] || continue
  if has_keys; then
    echo "Redis would start without its keys, because $key changes: stop it, move its files, and apply again"
    exit 1
  fi
done

# Reverting one of these changes would not bring the keys back. A replica gets its keys from its primary again.
loss=
if is_replica "$1"; then
  is_replica $old || loss='it becomes a replica'
elif [ -z "$(storage "$1")" ] && [ -n "$(storage $old)" ]; then
  loss='redis_save is empty and redis_appendonly is false'
fi
if [ -n "$loss" ] && has_keys; then
  echo "Redis would lose its keys, because $loss: if you don't need them, stop redis-server and apply again"
  exit 1
fi

# At its start Redis reads either the log or the snapshot, so the running server must write the one that it will read.
# This is done here because only validate runs whenever the file is written, including for a correction.
case $(storage "$1") in ''|"$(storage $old)") exit 0;; esac
systemctl start redis-server
if [ "$(value appendonly "$1")" = no ]; then
  change save "$(value save "$1")" # with save points, the server writes a snapshot when it stops
  exit
fi
change appendonly yes
while ask info persistence | grep -qE '^aof_rewrite_(in_progress|scheduled):1'; do sleep 0.2; done
ask info persistence | grep -q '^aof_last_bgrewrite_status:ok' || { echo "Redis could not rewrite its append-only file"; exit 1; }
