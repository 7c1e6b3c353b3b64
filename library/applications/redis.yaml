# ```yaml
# settings:
#   redis_bind: [127.0.0.1, 10.0.0.5]
#   redis_maxmemory: 512mb
#   redis_maxmemory_policy: allkeys-lru
#   redis_options: {notify-keyspace-events: Ex}
# ```
#
# Without settings, only the machine itself reaches the server, with a generated password. This application writes all of
# `/etc/redis/redis.conf`.
#
# * A change restarts the server, which keeps its data unless `redis_save` is empty and `redis_appendonly` is false. If it does not start,
#   the old configuration [returns](../applications.md#risky-changes).
# * You can switch `redis_appendonly`, or turn on `redis_save`, on a server with data: the running server writes the new files first.
# * To change `dir` or the name of a data file in `redis_options`, stop Redis and move its files first. Otherwise the change is refused.
# * To turn off both `redis_save` and `redis_appendonly`, or to make a server with keys a replica, stop Redis first. Otherwise the change is
#   refused, because it loses the keys.
# * Uninstalling keeps `/var/lib/redis`. **With `--purge`, Debian's package deletes it.**
# * Redis recommends `vm.overcommit_memory: 1`, which you can put into `base_sysctl` of [base](base.md).
#
# If Redis is already running or configured, the installation changes nothing until you set `redis_take_over`. Set `redis_password` to what
# its clients use first.
description: A Redis server with a password, as a store, a cache or a replica
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}
warnings:
  - when: "${!redis_save?has_content && !redis_appendonly && redis_replica_of == ''}"
    text: a new configuration restarts Redis, which loses its keys, because redis_save is empty and redis_appendonly is false
  - when: "${redis_replica_of != '' || redis_options.replicaof?? || redis_options.slaveof??}"
    text: this Redis is a replica, so the primary's data replaces all of its keys
parameters:
  - key: redis_bind
    description: addresses to listen on; `*` for all of IPv4. One that begins with `-` may be missing
    value: [127.0.0.1, "-::1"]
    schema: {type: array, minItems: 1, items: {type: string, pattern: '^-?[0-9a-fA-F:.*]+$'}}
  - key: redis_port
    description: port to listen on; 0 for only the socket `/run/redis/redis-server.sock`, which the group `redis` may use
    value: 6379
    schema: {type: integer, minimum: 0, maximum: 65535}
  - key: redis_password
    description: password of the default user; with an empty one, only clients on the machine are served
    generate: 32
    schema: {type: string, secret: true, pattern: '^[!#-\[\]-~]*$'}
  - key: redis_maxmemory
    description: most memory for data, such as `512mb`; `0` for no limit
    value: "0"
    schema: {type: string, pattern: '^\d+([kmg]b)?$'}
  - key: redis_maxmemory_policy
    description: which keys go at that limit; with `noeviction`, writes fail
    value: noeviction
    schema: {enum: [noeviction, allkeys-lru, allkeys-lfu, allkeys-random, volatile-lru, volatile-lfu, volatile-random, volatile-ttl]}
  - key: redis_save
    description: 'when to write a snapshot, as `"SECONDS CHANGES"`; empty for never'
    value: ["3600 1", "300 100", "60 10000"]
    schema: {type: array, items: {type: string, pattern: '^[1-9]\d* \d+$'}}
  - key: redis_appendonly
    description: also log every change to the data, so that a crash loses less
    value: false
    schema: {type: boolean}
  - key: redis_appendfsync
    description: how often that log is forced to the disk
    value: everysec
    schema: {enum: [always, everysec, "no"]}
  - key: redis_databases
    description: number of databases
    value: 16
    schema: {type: integer, minimum: 1}
  - key: redis_maxclients
    description: maximum number of concurrent clients
    value: 10000
    schema: {type: integer, minimum: 1}
  - key: redis_timeout
    description: seconds after which an idle client is disconnected; 0 for never
    value: 0
    schema: {type: integer, minimum: 0}
  - key: redis_denied_commands
    description: commands and categories that the default user may not run, such as `flushall` or `@scripting`
    value: []
    schema: {type: array, items: {type: string, pattern: '^@?[a-z]+(\|[a-z-]+)?$'}}
  - key: redis_replica_of
    description: '`"HOST PORT"` of a primary with the same password. **Its data replaces all data on this server**'
    value: ""
    schema: {type: string, pattern: '^([\w.:-]+ \d+)?$'}
  - key: redis_options
    description: additional directives with their arguments, which override the settings above; a list repeats the directive
    value: {}
    schema:
      type: object
      propertyNames: {pattern: '^[a-z][a-z0-9-]*$', not: {enum: [appendonly, save, requirepass, unixsocket]}}
      additionalProperties: {type: [string, integer, boolean, array], pattern: '^[^\x00-\x1f]+$', items: {type: string, pattern: '^[^\x00-\x1f]+$'}}
  - key: redis_take_over
    description: install even if Redis is already in use
    value: false
    schema: {type: boolean}
  - key: redis_system
    description: values that differ between systems; set it if yours differs from the default
    value: "${{'ubuntu 22.04': {'syntax': 6}}[_facts.os + ' ' + _facts.osVersion!'']!{'syntax': 7}}"
    schema:
      type: object
      additionalProperties: false
      required: [syntax]
      properties:
        syntax: {enum: [6, 7], description: 'the syntax of the configuration: 6 for Redis 6.0, and 7 for later versions'}
packages: [redis-server]
files:
  - name: prepare
    path: /usr/local/lib/muster/redis-prepare
    place: before-files
    verbatim: true
    content: |
      # Managed by Muster. Checks the new configuration $1 of Redis, and prepares the running server for it.

      # Redis cannot test a configuration, but stops at the first wrong line. That must be the one which is added here.
      # Redis 8 takes an unknown directive for a module's, and refuses it only at its start. The change is then undone.
      said=$({ cat "$1"; echo end-of-file; } | setpriv --reuid redis --regid redis --clear-groups redis-server - 2>&1) || true
      case $said in *">>> 'end-of-file'"*) ;; *) echo "$said"; exit 1;; esac

      value() { sed -n "s/^$1 //p" "$2" | tail -n 1 | tr -d '"'; }
      old=/etc/redis/redis.conf
      [ -e $old ] || exit 0
      export REDISCLI_AUTH="$(value requirepass $old)"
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
        [ "$(value $key $old | grep . || echo ${default#*=})" != "$(value $key "$1" | grep . || echo ${default#*=})" ] || continue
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
  - name: config
    path: /etc/redis/redis.conf
    owner: redis
    group: redis
    mode: 640
    validate: [sh, -e, /usr/local/lib/muster/redis-prepare, "%s"]
    risky: {timeout: 900}
    content: |
      # Managed by Muster.
      <#-- Redis 6.0 skips any address that is missing, and has no permissions for channels. -->
      <#assign old = redis_system.syntax == 6>
      bind ${redis_bind?map(address -> old?then(address?remove_beginning('-'), address))?join(' ')}
      port ${redis_port}
      protected-mode yes
      unixsocket /run/redis/redis-server.sock
      unixsocketperm 770
      pidfile /run/redis/redis-server.pid
      logfile /var/log/redis/redis-server.log
      dir /var/lib/redis
      <#if redis_password != ''>
      requirepass "${redis_password?j_string}"
      masterauth "${redis_password?j_string}"
      </#if>
      <#if redis_denied_commands?has_content>
      user default on ${(redis_password == '')?then('nopass', '">' + redis_password?j_string + '"')} ~*${old?then('', ' &*')} +@all -${redis_denied_commands?join(' -')}
      </#if>
      maxmemory ${redis_maxmemory}
      maxmemory-policy ${redis_maxmemory_policy}
      <#list redis_save as point>
      save ${point}
      <#else>
      save ""
      </#list>
      appendonly ${redis_appendonly?then('yes', 'no')}
      appendfsync ${redis_appendfsync}
      databases ${redis_databases}
      maxclients ${redis_maxclients}
      timeout ${redis_timeout}
      <#if redis_replica_of != ''>
      replicaof ${redis_replica_of}
      </#if>
      <#list redis_options as name, given>
      <#list given?is_sequence?then(given, [given]) as value>
      ${name} ${value?is_boolean?then(value?then('yes', 'no'), value)}
      </#list>
      </#list>
services:
  - name: redis-server
    startTimeout: 600
    # A refusal shows that the server responds too, so the check needs no password.
    health: |
      socket=$(sed -n 's/^unixsocket //p' /etc/redis/redis.conf | tail -n 1 | tr -d '"')
      reply=$(redis-cli -s "$socket" ping 2>&1) || true
      case $reply in PONG|NOAUTH*|NOPERM*|MASTERDOWN*) ;; *) echo "$reply"; exit 1;; esac
commands:
  - name: redis-in-use
    guard: true
    when: "${!redis_take_over}"
    run: |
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
