# ```yaml
# settings:
#   mariadb_bind_address: 0.0.0.0
#   mariadb_databases: [{name: shop}]
#   mariadb_users:
#     - {name: shop, host: "10.0.0.%", grants: {shop: [ALL PRIVILEGES]}}
#     - {name: backup, authentication: unix_socket, grants: {"*": [SELECT, LOCK TABLES, SHOW VIEW]}}
# ```
#
# Without settings, only the machine itself reaches the server. The machine's root logs in through the socket without a password, as
# Debian sets it up, and the agent needs that. There are no anonymous accounts and no test database.
#
# * **No database is ever dropped**, neither when you take it off the list nor when you uninstall.
# * An account has exactly the listed privileges. One that you take off the list is locked; the empty role `muster` marks these accounts.
# * A changed option restarts the server. If it does not start, the old options [return](../applications.md#risky-changes).
#
# An existing server keeps its databases and the accounts that you don't list. If it would lose an address, a limit or a listed account's
# password, the installation changes nothing and names them, until you set `mariadb_take_over`.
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
          host: {type: string, pattern: '^[a-z0-9_.:%/-]+$', default: localhost, description: "from where it connects, such as `10.0.0.%`"}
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
    validate:
      - sh
      - -ec
      - |
        empty=$(mktemp -d)
        trap 'rm -rf "$empty"' EXIT
        mariadbd --defaults-file="$1" --datadir="$empty" --user=root --help --verbose >/dev/null
      - sh
      - "%s"
    risky: {timeout: 900}
    content: |
      # Managed by Muster. The last value of an option counts.
      [mariadbd]
      bind_address = ${mariadb_bind_address}
      port = ${mariadb_port}
      max_connections = ${mariadb_max_connections}
      innodb_buffer_pool_size = ${mariadb_buffer_pool_size}
      max_allowed_packet = ${mariadb_max_allowed_packet}
      server_id = ${mariadb_server_id}
      local_infile = OFF
      <#if mariadb_slow_query_seconds gt 0>
      slow_query_log = ON
      slow_query_log_file = slow.log
      long_query_time = ${mariadb_slow_query_seconds}
      </#if>
      <#if mariadb_binlog_days gt 0>
      log_bin = binlog
      expire_logs_days = ${mariadb_binlog_days}
      </#if>
      <#list mariadb_options as name, value>
      ${name} = <#if value?is_boolean>${value?then('ON', 'OFF')}<#else>"${value?string?replace('\\', '\\\\')?replace('"', '\\"')}"</#if>
      </#list>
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
      ACCOUNTS: "''<#list mariadb_users as user>, '${user.name}@${user.host!'localhost'}'</#list>"
    run: |
      [ ! -e /etc/mysql/mariadb.conf.d/90-muster.cnf ] || exit 0
      refuse() { echo "$1. Copy what you need into settings, and set mariadb_take_over"; exit 1; }
      if dpkg-query -Wf '${db:Status-Status}\n' 'mysql-server*' 'mysql-community-server*' 2>/dev/null | grep -qx installed; then
        refuse 'the MySQL server would be removed'
      fi
      command -v mariadbd >/dev/null || exit 0
      lost=$(mariadb -N <<END
      select concat('bind_address ', ifnull(@@bind_address, '*')) from dual
        where '$ADDRESS' not in ('*', '0.0.0.0', ifnull(@@bind_address, '*'));
      select concat('port ', @@port) from dual where @@port <> $PORT;
      select concat('server_id ', @@server_id) from dual where @@server_id <> $SERVER;
      select concat('max_connections ', @@max_connections) from dual where @@max_connections > $CONNECTIONS;
      select concat('max_allowed_packet ', @@max_allowed_packet) from dual where @@max_allowed_packet > $(numfmt --from=iec $PACKET);
      select concat('innodb_buffer_pool_size ', @@innodb_buffer_pool_size) from dual where @@innodb_buffer_pool_size > $(numfmt --from=iec $POOL);
      select distinct 'LOAD DATA LOCAL' from information_schema.schemata
        where @@local_infile and not $HAS_INFILE and schema_name not in ('information_schema', 'mysql', 'performance_schema', 'sys');
      select concat('the password and privileges of ', user, '@', host) from mysql.global_priv where concat(user, '@', host) in ($ACCOUNTS);
      END
      ) || refuse 'MariaDB is installed, but root cannot ask it what would change: start it'
      [ -z "$lost" ] || refuse "the existing server would lose: $(echo "$lost" | paste -sd,)"
  - name: mariadb-database
    each: "${mariadb_databases}"
    place: after-services
    environment: {DB: "${item.name}", COLLATION: "${item.collation!''}"}
    readOnly: true
    check: |
      echo "select 1 from information_schema.schemata
        where binary schema_name = '$DB' and ('$COLLATION' in ('', default_collation_name)
        or replace('$COLLATION', 'utf8_', 'utf8mb3_') = default_collation_name)" | mariadb -N | grep -q 1 ||
        { echo "the database $DB is missing or has another collation"; exit 1; }
    run: |
      {
        echo "create database if not exists \`$DB\`;"
        [ -z "$COLLATION" ] || echo "alter database \`$DB\` collate $COLLATION;"
      } | mariadb
  - name: mariadb-account
    each: &accounts "${mariadb_users?map(user -> user + {'name': user.name + '@' + (user.host!'localhost'), 'user': user.name, 'host': user.host!'localhost'})}"
    place: after-services
    environment:
      NAME: "${item.user}"
      HOST: "${item.host}"
      PASSWORD: >-
        <#if (item.authentication!'password') == 'password'><#if !mariadb_passwords[item.user]?? && mariadb_users?filter(other ->
        other.name != item.user && (other.authentication!'password') == 'password' && !mariadb_passwords[other.name]??)?has_content><#stop
        'two users would share mariadb_password: add theirs to mariadb_passwords'></#if>${mariadb_passwords[item.user]!mariadb_password}</#if>
      PLUGIN: "${(item.authentication!'password')?switch('password', 'mysql_native_password', 'unix_socket')}"
    readOnly: true
    check: |
      hash=
      [ $PLUGIN = unix_socket ] || hash=*$(printf %s "$PASSWORD" | sha1sum | cut -c-40 | tr a-f A-F | basenc -d --base16 | sha1sum | cut -c-40 | tr a-f A-F)
      found=$(echo "select concat_ws(' ', json_value(priv, '$.plugin'), ifnull(json_value(priv, '$.authentication_string'), ''),
          json_extract(priv, '$.auth_or'), nullif(json_extract(priv, '$.account_locked') = 'true', 0))
        from mysql.global_priv where user = '$NAME' and host = '$HOST'" | mariadb -N)
      [ "$found" = "$PLUGIN $hash" ] || { echo "the account $NAME@$HOST is missing, is locked or has another password"; exit 1; }
    run: |
      hash=
      [ $PLUGIN = unix_socket ] || hash=*$(printf %s "$PASSWORD" | sha1sum | cut -c-40 | tr a-f A-F | basenc -d --base16 | sha1sum | cut -c-40 | tr a-f A-F)
      login="identified via $PLUGIN ${hash:+using '$hash'}"
      echo "create user if not exists '$NAME'@'$HOST' $login; alter user '$NAME'@'$HOST' $login account unlock" | mariadb
  - name: mariadb-grants
    each: *accounts
    place: after-services
    environment:
      ACCOUNT: "`${item.user}`@`${item.host}`"
      # One line for each privilege. In the name of a whole database, _ would match any character.
      GRANTS: |
        `muster`
        <#list item.grants!{} as on, privileges><#list privileges as privilege>
        ${privilege} ON <#if on == '*'>*.*<#elseif on?contains('.')>`${on?replace('.', '`.`')}`<#else>`${on?replace('_', '\\_')}`.*</#if>
        </#list></#list>
    readOnly: true
    # The server renames and merges privileges, so run stores a digest of the request and of what the server made of it.
    check: |
      found=$(echo "show grants for $ACCOUNT" | mariadb -Nr | sed -E 's/ IDENTIFIED .*( WITH GRANT OPTION)/\1/; s/ IDENTIFIED .*//' | sort)
      record=$(mariadb -Nre 'select @@datadir')/.muster-grants-$(printf %s "$ACCOUNT" | sha1sum | cut -c-40)
      printf %s "$GRANTS$found" | sha256sum | cmp -s - "$record" || { printf '%s has:\n%s\n' "$ACCOUNT" "$found"; exit 1; }
    # The first pass fails on a wrong privilege before any is revoked.
    run: |
      grants() { printf %s "$GRANTS" | grep . | while read -r grant; do printf 'grant %s to %s;\n' "$grant" "$ACCOUNT"; done; }
      {
        echo "set sql_mode = 'NO_AUTO_CREATE_USER'; create role if not exists muster;"
        grants
        echo "revoke all privileges, grant option from $ACCOUNT;"
        grants
      } | mariadb
      found=$(echo "show grants for $ACCOUNT" | mariadb -Nr | sed -E 's/ IDENTIFIED .*( WITH GRANT OPTION)/\1/; s/ IDENTIFIED .*//' | sort)
      case $found in *"GRANT PROXY ON "*) echo "$ACCOUNT may act as another account: revoke its PROXY privilege" >&2; exit 1; esac
      record=$(mariadb -Nre 'select @@datadir')/.muster-grants-$(printf %s "$ACCOUNT" | sha1sum | cut -c-40)
      printf %s "$GRANTS$found" | sha256sum >"$record"
  - name: mariadb-former-accounts
    place: after-services
    environment:
      FORMER: >-
        from mysql.roles_mapping join mysql.global_priv using (user, host)
        where role = 'muster' and admin_option = 'N' and not json_extract(priv, '$.account_locked') <=> 'true'
        and concat(user, '@', host) not in (''<#list mariadb_users as user>, '${user.name}@${user.host!'localhost'}'</#list>)
    readOnly: true
    check: |
      found=$(echo "select concat(user, '@', host) $FORMER" | mariadb -N)
      [ -z "$found" ] || { echo "not on the list, and not locked:" $found; exit 1; }
    run: |
      echo "select concat('alter user ', quote(user), '@', quote(host), ' account lock;') $FORMER" | mariadb -Nr | mariadb
