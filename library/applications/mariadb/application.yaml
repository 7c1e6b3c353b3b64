description: A MariaDB server with databases, accounts and their privileges
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}

parameters:
  - key: mariadb_bind_address
    description: addresses to listen on, separated by commas; `*` for all
    value: 127.0.0.1
    schema: {type: string, pattern: '^[\w.:,*-]+$'}
  - key: mariadb_port
    description: port to listen on
    value: 3306
    schema: {type: integer, minimum: 1024, maximum: 65535}
  - key: mariadb_max_connections
    description: maximum number of concurrent clients
    value: 151
    schema: {type: integer, minimum: 10, maximum: 100000}
  - key: mariadb_buffer_pool_size
    description: memory for InnoDB's cache; on a dedicated host, use most of the memory
    value: 128M
    schema: {type: string, pattern: '^[1-9]\d*[MG]$'}
  - key: mariadb_max_allowed_packet
    description: size of the largest statement or row
    value: 64M
    schema: {type: string, pattern: '^[1-9]\d*[KMG]$'}
  - key: mariadb_slow_query_seconds
    description: log queries that take longer, in `/var/lib/mysql/slow.log`; 0 for no log
    value: 0
    schema: {type: number, minimum: 0}
  - key: mariadb_binlog_days
    description: days to keep the binary log, which replicas and recovery to a point in time need; 0 for no log
    value: 0
    schema: {type: integer, minimum: 0, maximum: 99}
  - key: mariadb_server_id
    description: number that differs between the servers of a replication
    value: 1
    schema: {type: integer, minimum: 1}
  - key: mariadb_options
    description: 'additional server options, which override the settings above, such as `{wait_timeout: 600}`'
    value: {}
    schema:
      type: object
      propertyNames: {pattern: '^[a-z][\w-]*$'}
      additionalProperties: {type: [string, number, boolean], pattern: '^[^\x00-\x1f]*$'}
  - key: mariadb_databases
    description: databases to create
    value: []
    schema:
      type: array
      items:
        type: object
        additionalProperties: false
        required: [name]
        properties:
          name: {type: string, pattern: '^[\w-]{1,64}$', description: "letters, digits, `_` and `-`"}
          collation:
            type: string
            pattern: '^[a-z0-9_]+$'
            description: default for new tables, such as `utf8mb4_unicode_ci`, which also names the character set; by default, the server's collation
  - key: mariadb_users
    description: accounts
    value: []
    schema:
      type: array
      items:
        type: object
        additionalProperties: false
        required: [name]
        properties:
          name: {type: string, pattern: '^[\w.-]{1,80}$', not: {enum: [root, mysql, mariadb.sys, debian-sys-maint]}, description: user name}
          host:
            description: from where it connects, such as `10.0.0.%`; a list creates an account for each address
            default: localhost
            type: [string, array]
            pattern: &origin '^[a-z0-9_.:%/-]+$'
            items:
              anyOf:
                - &host
                  type: [string, object]
                  pattern: *origin
                  required: [address]
                  properties: {address: {type: string, pattern: *origin}}
                - {type: array, items: *host}
          authentication:
            enum: [password, unix_socket]
            default: password
            description: with `unix_socket`, the machine's user of that name logs in without a password
          grants:
            type: object
            default: {}
            description: lists of privileges in capitals, by `DATABASE`, `DATABASE.TABLE` or `*`
            propertyNames: {pattern: '^(\*|[\w-]+(\.[\w-]+)?)$'}
            additionalProperties: {type: array, minItems: 1, items: {type: string, pattern: '^[A-Z]+([ _][A-Z]+){0,2}$'}}
  - key: mariadb_passwords
    description: passwords by user name
    value: {}
    schema: {type: object, additionalProperties: {type: string, secret: true, minLength: 1}}
  - key: mariadb_password
    description: password of the one user whom `mariadb_passwords` lacks; two such users are refused
    generate: 32
    schema: {type: string, secret: true, minLength: 1}
  - key: mariadb_take_over
    description: install even if that changes options or accounts of an existing server
    value: false
    schema: {type: boolean}

packages: [mariadb-server]

files:
  - name: options
    path: /etc/mysql/mariadb.conf.d/90-muster.cnf
    # The server reads all its options before it prints the help. The empty directory keeps it away from the data.
    validate: [sh, -ec, {source: scripts/validate-options.sh}, sh, "%s"]
    risky: {timeout: 900}
    source: templates/mariadb.cnf.ftl

services: [{name: mariadb, health: mariadb-admin ping, startTimeout: 600}]

# Statements go to the client's standard input. The schemas keep quotes out of the names in them, and a password is hashed first.
commands:
  - name: mariadb-in-use
    guard: true
    when: "${!mariadb_take_over}"
    environment:
      ADDRESS: "${mariadb_bind_address}"
      PORT: "${mariadb_port?c}"
      SERVER: "${mariadb_server_id?c}"
      CONNECTIONS: "${mariadb_max_connections?c}"
      PACKET: "${mariadb_max_allowed_packet}"
      POOL: "${mariadb_buffer_pool_size}"
      HAS_INFILE: "${(mariadb_options.local_infile??)?c}"
      ACCOUNTS: >-
        ''<#list mariadb_users as user><#list [user.host!'localhost']?flatten as host>,
        '${user.name}@${host?is_hash?then(host.address, host)}'</#list></#list>
    run: {source: scripts/in-use.sh}
  - name: mariadb-database
    each: "${mariadb_databases}"
    place: after-services
    environment: {DB: "${item.name}", COLLATION: "${item.collation!''}"}
    readOnly: true
    check: {source: scripts/check-database.sh}
    run: {source: scripts/database.sh}
  - name: mariadb-account
    each: &accounts >-
      ${mariadb_users?map(user -> [user.host!'localhost']?flatten?map(host -> host?is_hash?then(host.address, host))?unique
      ?map(host -> user + {'name': user.name + '@' + host, 'user': user.name, 'host': host}))?flatten}
    place: after-services
    environment:
      NAME: "${item.user}"
      HOST: "${item.host}"
      PASSWORD: >-
        <#if (item.authentication!'password') == 'password'><#if !mariadb_passwords[item.user]?? && mariadb_users?filter(other ->
        other.name != item.user && (other.authentication!'password') == 'password' && !mariadb_passwords[other.name]??)?has_content><#stop
        'two users would share mariadb_password: add theirs to mariadb_passwords'><#elseif !mariadb_passwords[item.user]?? &&
        mariadb_passwords?keys?filter(name -> !mariadb_users?map(user -> user.name)?seq_contains(name))?has_content><#stop
        'mariadb_passwords lacks a user, and has an unknown one: correct or remove that name'></#if>${mariadb_passwords[item.user]!mariadb_password}</#if>
      PLUGIN: "${(item.authentication!'password')?switch('password', 'mysql_native_password', 'unix_socket')}"
    readOnly: true
    check: {source: scripts/check-account.sh}
    run: {source: scripts/account.sh}
  - name: mariadb-grants
    each: *accounts
    place: after-services
    environment:
      ACCOUNT: "`${item.user}`@`${item.host}`"
      # One line for each privilege. In the name of a whole database, _ would match any character.
      GRANTS: {source: templates/grants.ftl}
    readOnly: true
    # The server renames and merges privileges, so run stores a digest of the request and of what the server made of it.
    check: {source: scripts/check-grants.sh}
    # The first pass fails on a wrong privilege before any is revoked.
    run: {source: scripts/grants.sh}
  - name: mariadb-former-accounts
    place: after-services
    environment:
      FORMER: >-
        from mysql.roles_mapping join mysql.global_priv using (user, host)
        where role = 'muster' and admin_option = 'N' and not json_extract(priv, '$.account_locked') <=> 'true'
        and concat(user, '@', host) not in (''<#list mariadb_users as user><#list [user.host!'localhost']?flatten as host>,
        '${user.name}@${host?is_hash?then(host.address, host)}'</#list></#list>)
    readOnly: true
    check: {source: scripts/check-former-accounts.sh}
    run: {source: scripts/former-accounts.sh}
