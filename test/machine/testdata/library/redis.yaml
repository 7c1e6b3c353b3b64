optIn: true
packages: [redis-server]
prepare: |
  cat >/usr/local/bin/ask <<'END'
  #!/bin/sh
  REDISCLI_AUTH=$(sed -n "s/^requirepass \"\(.*\)\"/\1/p" /etc/redis/redis.conf) exec redis-cli -e "$@"
  END
  chmod +x /usr/local/bin/ask
answers: |
  ask ping
  redis-cli ping | grep NOAUTH
  ss -Htln | grep 127.0.0.1:6379
steps:
  - run: ask set first 1
    drift: sed -i /^requirepass/d /etc/redis/redis.conf; systemctl restart redis-server
  - set: {redis_options: {hz: often}}
    fails: "'hz often'"
  - set: {redis_options: {hz: 20, lazyfree-lazy-expire: true, client-output-buffer-limit: [normal 0 0 0, pubsub 1mb 1mb 1]}, redis_bind: [192.0.2.99]}
    fails: undone
  - set: {redis_bind: [127.0.0.1], redis_maxmemory: 64mb, redis_password: "a#'$b", redis_denied_commands: [flushall]}
    check: |
      export REDISCLI_AUTH="a#'\$b"
      redis-cli config get maxmemory | grep 67108864
      redis-cli config get hz | grep 20
      redis-cli flushall | grep NOPERM
      REDISCLI_AUTH=wrong redis-cli ping | grep NOAUTH
  - set: {redis_appendonly: true}
    check: test "$(ask get first)" = 1; ask info persistence | grep aof_enabled:1
  - run: ask set second 2
    set: {redis_appendonly: false}
    check: test "$(ask get second)" = 2; ask info persistence | grep aof_enabled:0
  - run: ask set third 3 # the log of the first time lacks it
    set: {redis_appendonly: true}
    check: test "$(ask get third)" = 3; ask info persistence | grep aof_enabled:1
  - set: {redis_options: {appendfilename: other.aof}}
    fails: would start without its keys
  - set: {redis_options: {}, redis_save: [], redis_appendonly: false}
    fails: would lose its keys
  - set: {redis_appendonly: true, redis_options: {replicaof: 127.0.0.1 6380}}
    fails: would lose its keys
  - set: {redis_options: {}}
  - run: systemctl stop redis-server
    set: {redis_appendonly: false}
    check: ask info persistence | grep aof_enabled:0
  - run: ask set fourth 4
    set: {redis_save: ["3600 1"]}
    check: test "$(ask get fourth)" = 4
uninstalled: test ! -e /usr/bin/redis-server -a -e /var/lib/redis/dump.rdb
