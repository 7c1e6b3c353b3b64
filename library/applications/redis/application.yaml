description: A Redis server with a password, as a store, a cache or a replica
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}

warnings:
  - when: "${!redis_save?has_content && !redis_appendonly && !redis_replica_of?has_content}"
    text: a new configuration restarts Redis, which loses its keys, because redis_save is empty and redis_appendonly is false
  - when: "${redis_replica_of?has_content || redis_options.replicaof?? || redis_options.slaveof??}"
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
    description: >-
      a primary with the same password, as `"HOST PORT"` or as a host list with one host, which must use `redis_port` too.
      **Its data replaces all data on this server**
    value: ""
    schema:
      anyOf:
        - {type: string, pattern: '^([\w.:-]+ \d+)?$'}
        - type: array
          minItems: 1
          maxItems: 1
          items: {type: object, required: [address], properties: {address: {type: string, pattern: '^[\w.:-]+$'}}}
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
    source: scripts/prepare.sh
  - name: config
    path: /etc/redis/redis.conf
    owner: redis
    group: redis
    mode: 640
    validate: [sh, -e, /usr/local/lib/muster/redis-prepare, "%s"]
    risky: {timeout: 900}
    source: templates/redis.conf.ftl

services:
  - name: redis-server
    startTimeout: 600
    # A refusal shows that the server responds too, so the check needs no password.
    health: {source: scripts/health.sh}

commands:
  - name: redis-in-use
    guard: true
    when: "${!redis_take_over}"
    run: {source: scripts/in-use.sh}
