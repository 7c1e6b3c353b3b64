# ```yaml
# settings:
#   postgresql_addresses: [10.0.0.5]
#   postgresql_options: {max_connections: 200, shared_buffers: 1GB}
#   postgresql_users: [{name: shop}]
#   postgresql_databases: [{name: shop, owner: shop, extensions: [pg_trgm]}]
#   postgresql_access: [{database: shop, user: shop, address: 10.0.0.0/24}]
# ```
#
# Without settings, only the machine itself reaches the server: through the socket as the user of the same name, or at `localhost` with a
# password. `muster secret show postgresql:postgresql_password --host HOST --show-secrets` prints the generated password.
#
# * **No database, extension or user is ever dropped**, neither when you take it off its list nor when you uninstall. A user who is taken
#   off the list can no longer log in; a comment on the role marks the listed roles.
# * PostgreSQL must accept the options before they are written. A change reloads the server, and restarts it only if an option needs that.
#   What you set with `ALTER SYSTEM` wins over them.
# * Users and databases are checked every ten minutes.
# * If the server rejects an access rule, or doesn't start with an option, the old files [return](../applications.md#risky-changes).
# * Before you change `postgresql_version`, move the data with `pg_upgradecluster`. Otherwise the change is refused, because the new
#   cluster would be empty. The old server is then removed, but its data stays.
#
# An existing cluster keeps its databases, its `postgresql.conf` and the roles that you don't list. If it would lose an address, an access
# rule, or a listed role's password, the installation changes nothing and names them, until you set `postgresql_take_over`.
description: A PostgreSQL server with users, databases and rules of access
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}
parameters:
  - key: postgresql_version
    description: major version; by default, the distribution's version
    value: >-
      <#assign known = {'debian 12': 15, 'debian 13': 17, 'ubuntu 22.04': 14, 'ubuntu 24.04': 16}
      system = _facts.os + ' ' + _facts.osVersion!''><#if !known[system]??><#stop
      'set postgresql_version to the major version of PostgreSQL that this system provides'></#if>${known[system]}
    schema: {anyOf: [{type: integer, minimum: 14}, {type: string, pattern: '^(1[4-9]|[2-9]\d)$'}]}
  - key: postgresql_addresses
    description: addresses to listen on besides `localhost`; `*` is all
    value: []
    schema: {type: array, items: {type: string, pattern: '^(\*|[0-9a-fA-F:.]+)$'}}
  - key: postgresql_port
    description: port to listen on
    value: 5432
    schema: {type: integer, minimum: 1024, maximum: 65535}
  - key: postgresql_options
    description: parameters of `postgresql.conf`, without quotes
    value: {}
    schema:
      type: object
      propertyNames: {pattern: '^[a-z][a-z0-9_.]*$', not: {enum: [port, listen_addresses, hba_file]}}
      additionalProperties: {type: [string, number, boolean], pattern: '^[^\x00-\x1f]*$'}
  - key: postgresql_certificate
    description: certificate with its chain, as PEM; without it TLS has the self-signed one of the system
    value: ""
    schema: {type: string}
  - key: postgresql_key
    description: the certificate's private key, as PEM; set it before the certificate, or in the same change
    value: ""
    schema: {type: string, secret: true}
  - key: postgresql_access
    description: rules of `pg_hba.conf`, which follow those for the machine itself; the first that matches decides
    value: []
    schema:
      type: array
      items:
        type: object
        required: [address]
        additionalProperties: false
        properties:
          address:
            type: string
            pattern: '^(all|samenet|((25[0-5]|(2[0-4]|1[0-9]|[1-9]?)[0-9])\.){3}(25[0-5]|(2[0-4]|1[0-9]|[1-9]?)[0-9])(/(3[0-2]|[12]?[0-9]))?|[0-9a-fA-F]{0,4}(:[0-9a-fA-F]{0,4}){2,7}(/(12[0-8]|(1[01]|[1-9]?)[0-9]))?)$'
            description: address or network of the clients, `samenet` or `all`
          database: {type: string, pattern: '^[\w.-]+(,[\w.-]+)*$', default: all, description: 'names with commas between them, `sameuser`, or `replication`'}
          user: {type: string, pattern: '^\+?[\w.-]+(,\+?[\w.-]+)*$', default: all, description: 'names with commas between them; `+NAME` is the members of a role'}
          method: {enum: [scram-sha-256, md5, trust, reject], default: scram-sha-256, description: how they log in}
          tls: {type: boolean, default: true, description: the rule matches only connections with TLS; a rule that rejects matches all}
  - key: postgresql_extra_access
    description: additional lines for `pg_hba.conf`, copied as they are; the server checks them only after they are written
    value: []
    schema: {type: array, items: {type: string}}
  - key: postgresql_users
    description: roles
    value: []
    schema:
      type: array
      items:
        type: object
        required: [name]
        additionalProperties: false
        properties:
          name: {type: string, pattern: '^\w[\w.-]{0,62}$', not: {enum: [postgres]}, description: name of the role}
          login: {type: boolean, default: true, description: it may log in; false makes a group}
          authentication: {enum: [password, peer], default: password, description: 'with `peer` it has no password, and the user of that name logs in through the socket'}
          attributes: {type: array, items: {enum: [superuser, createdb, createrole, replication, bypassrls]}, description: all that it has}
          roles: {type: array, items: {type: string, pattern: '^\w[\w.-]{0,62}$'}, description: 'all roles that it is a member of, such as `pg_monitor` or earlier ones of the list'}
  - key: postgresql_passwords
    description: passwords by user name
    value: {}
    schema: {type: object, additionalProperties: {type: string, secret: true, minLength: 1}}
  - key: postgresql_password
    description: password of the one user whom `postgresql_passwords` lacks; two such users are refused
    generate: 32
    schema: {type: string, secret: true, minLength: 1}
  - key: postgresql_databases
    description: databases
    value: []
    schema:
      type: array
      items:
        type: object
        required: [name]
        additionalProperties: false
        properties:
          name: {type: string, pattern: '^\w[\w.-]{0,62}$', description: name of the database}
          owner: {type: string, pattern: '^\w[\w.-]{0,62}$', default: postgres, description: role that owns it}
          encoding: {type: string, pattern: '^[A-Z0-9_]+$', default: UTF8, description: only for its creation}
          locale: {type: string, pattern: '^[\w.@-]+$', default: C.UTF-8, description: only for its creation; the machine must have it}
          extensions: {type: array, items: {type: string, pattern: '^[\w-]+$'}, description: extensions to create in it}
  - key: postgresql_packages
    description: additional packages, such as `postgresql-15-postgis-3`
    value: []
    schema: {type: array, items: {type: string, pattern: '^[a-z0-9][a-z0-9.+-]+$'}}
  - key: postgresql_take_over
    description: install even if that changes access to an existing cluster
    value: false
    schema: {type: boolean}
packages:
  - "postgresql-${postgresql_version}"
  - {name: "${item}", each: "${postgresql_packages}"}
files:
  - name: certificate
    when: "${postgresql_certificate != ''}"
    path: /etc/postgresql/${postgresql_version}/main/certificate.pem
    notify: run postgresql-reload
    owner: postgres
    mode: 600
    validate:
      - sh
      - -c
      - key=$(openssl pkey -passin pass:none -pubout -in "$1") && test "$key" = "$(openssl x509 -noout -pubkey -in "$1")" || { echo the key does not match the certificate >&2; exit 1; }
      - sh
      - "%s"
    content: |
      ${postgresql_certificate}
      ${postgresql_key}
  # This file has no notify, so the server restarts before the commands connect to it.
  - name: listen
    path: /etc/postgresql/${postgresql_version}/main/conf.d/muster-listen.conf
    content: |
      # Managed by Muster.
      listen_addresses = '${postgresql_addresses?seq_contains("*")?then("*", (["localhost"] + postgresql_addresses)?join(","))}'
      port = ${postgresql_port}
  - name: options
    path: /etc/postgresql/${postgresql_version}/main/conf.d/muster-options.conf
    notify: run postgresql-reload
    risky:
      timeout: 900
      # A failed restart leaves the server stopped.
      undo: [sh, -c, '! systemctl -q is-failed "$1" || systemctl start "$1"', sh, "postgresql@${postgresql_version}-main"]
    owner: postgres
    mode: 600
    validate: ["/usr/lib/postgresql/${postgresql_version}/bin/postgres", -C, port, -D, /, -c, "config_file=%s"]
    content: |
      # Managed by Muster.
      <#if postgresql_certificate != "">
      ssl = on
      ssl_cert_file = '/etc/postgresql/${postgresql_version}/main/certificate.pem'
      ssl_key_file = '/etc/postgresql/${postgresql_version}/main/certificate.pem'
      </#if>
      <#list postgresql_options as name, value>
      ${name} = '<#if value?is_string>${value?replace("\\", "\\\\")?replace("'", "''")}<#else>${value?c}</#if>'
      </#list>
  - name: access
    path: /etc/postgresql/${postgresql_version}/main/pg_hba.conf
    notify: run postgresql-reload
    risky: {timeout: 900}
    owner: postgres
    group: postgres
    mode: 640
    content: &rules |
      # Managed by Muster.
      local all,replication all peer
      host all,replication all 127.0.0.1/32 scram-sha-256
      host all,replication all ::1/128 scram-sha-256
      <#list postgresql_access as rule>
      <#assign method = rule.method!"scram-sha-256" single = rule.address?matches("[0-9.]+|[^/]*:[^/]*")>
      ${((rule.tls!true) && method != "reject")?then("hostssl", "host")} ${rule.database!"all"} ${rule.user!"all"} ${rule.address}<#if single>/${rule.address?contains(":")?then(128, 32)}</#if> ${method}
      </#list>
      <#list postgresql_extra_access as line>
      ${line}
      </#list>
services:
  - name: "postgresql@${postgresql_version}-main"
    startTimeout: 600
    health: /usr/lib/postgresql/${postgresql_version}/bin/pg_isready -h localhost -p ${postgresql_port?c} -U postgres
commands:
  - name: postgresql-in-use
    guard: true
    when: "${!postgresql_take_over}"
    environment:
      VERSION: "${postgresql_version}"
      PORT: "${postgresql_port?c}"
      ADDRESSES: "${postgresql_addresses?join(' ')}"
      RULES: *rules
      ROLES: "${postgresql_users?map(user -> user.name)?join(' ')}"
      OWNERS: "${postgresql_databases?map(database -> database.name + ':' + (database.owner!'postgres'))?join(' ')}"
    run: |
      set -f
      directory=/etc/postgresql/$VERSION/main
      command -v pg_lsclusters >/dev/null && ! grep -qs '^# Managed by Muster' $directory/pg_hba.conf || exit 0
      refuse() { echo "$1. Copy what you need into settings, and set postgresql_take_over"; exit 1; }
      as_postgres() { setpriv --reuid postgres --regid postgres --init-groups "$@"; }
      option() { as_postgres /usr/lib/postgresql/$VERSION/bin/postgres -C $1 -c config_file=$directory/postgresql.conf; }
      # The options of a rule are omitted, because they may contain a password.
      rules() { awk '{ sub(/#.*/, "") } NF { line = $1 " " $2 " " $3 " " $4 ($1 == "local" ? "" : " " $5); sub(/ +$/, "", line); print line }'; }
      other=$(pg_lsclusters -h | awk -v own=$VERSION/main -v port=$PORT '$1 "/" $2 != own && $3 == port { print $1 "/" $2 }')
      [ -z "$other" ] || refuse "the cluster $other uses port $PORT: set postgresql_version or postgresql_port"
      [ -e $directory/pg_hba.conf ] && [ -x /usr/lib/postgresql/$VERSION/bin/postgres ] || exit 0
      lost=$(
        port=$(option port)
        [ "$port" = $PORT ] || echo "port $port"
        addresses=$(option listen_addresses)
        for address in $(echo "$addresses" | tr , ' '); do
          case " localhost 127.0.0.1 ::1 $ADDRESSES " in *" $address "*|*' * '*) ;; *) echo "the address $address";; esac
        done
        rules <$directory/pg_hba.conf | grep -vxF "$(echo "$RULES" | rules)" |
          grep -vxE 'local (all|replication) [^ ]+ peer|host (all|replication) all (127.0.0.1/32|::1/128) scram-sha-256' | sed 's/.*/the rule "&"/'
        [ -z "$ROLES$OWNERS" ] || as_postgres psql -XAt -p $port -v ON_ERROR_STOP=1 -v roles="$ROLES" -v owners="$OWNERS" <<'END' || echo 'perhaps more (start it to find out)'
      select 'the password and attributes of the role ' || rolname from pg_roles
        where rolname = any(string_to_array(:'roles', ' ')) and shobj_description(oid, 'pg_authid') is distinct from 'Managed by Muster';
      select 'the owner of the database ' || datname from pg_database, unnest(string_to_array(:'owners', ' ')) wanted
        where datname = split_part(wanted, ':', 1) and pg_get_userbyid(datdba) <> split_part(wanted, ':', 2);
      END
      )
      [ -z "$lost" ] || refuse "the existing cluster would lose: $(echo "$lost" | paste -sd';' | sed 's/;/; /g')"
  # A guard that has passed doesn't run again, so each version has its own.
  - name: postgresql-keeps-data
    each: "${[postgresql_version?string]}"
    guard: true
    environment: {VERSION: "${item}"}
    run: |
      for file in /etc/postgresql/*/main/conf.d/muster-listen.conf; do
        old=$(echo "$file" | cut -d/ -f4)
        [ "$old" != "$VERSION" ] && [ -e "/etc/postgresql/$old/main/postgresql.conf" ] || continue
        # pg_upgradecluster creates the new cluster, and keeps the old one from starting.
        if [ -e "/etc/postgresql/$VERSION/main/postgresql.conf" ] && ! grep -qs '^auto' "/etc/postgresql/$old/main/start.conf"; then continue; fi
        echo "the databases are in the cluster $old/main, and PostgreSQL $VERSION would start without them." \
          "Move them with pg_upgradecluster first, or set postgresql_version to $old"
        exit 1
      done
  - name: postgresql-user
    each: "${postgresql_users}"
    place: after-services
    user: postgres
    environment:
      PGCLUSTER: ${postgresql_version}/main
      PGPORT: "${postgresql_port?c}"
      NAME: "${item.name}"
      ATTRIBUTES: "${((item.attributes![]) + (item.login!true)?then(['login'], []))?join(' ')}"
      ROLES: "${(item.roles![])?join(' ')}"
      PASSWORD: >-
        <#function needs user><#return (user.login!true) && (user.authentication!'password') == 'password'></#function><#if needs(item)><#if
        !postgresql_passwords[item.name]?? && postgresql_users?filter(other -> needs(other) && !postgresql_passwords[other.name]??)?size gt 1><#stop
        'two users would share postgresql_password: add theirs to postgresql_passwords'></#if>${postgresql_passwords[item.name]!postgresql_password}</#if>
    readOnly: true
    check: |
      found=$(psql -XAt -v ON_ERROR_STOP=1 -v name="$NAME" -v attributes="$ATTRIBUTES" -v roles="$ROLES" -v password="${PASSWORD:+t}" <<'END'
      select (rolsuper, rolcreatedb, rolcreaterole, rolreplication, rolbypassrls, rolcanlogin) =
        ('superuser' = any(a), 'createdb' = any(a), 'createrole' = any(a), 'replication' = any(a), 'bypassrls' = any(a), 'login' = any(a))
        and m @> wanted and m <@ wanted and (rolpassword is null) = (:'password' = '') and shobj_description(r.oid, 'pg_authid') = 'Managed by Muster'
      from pg_authid r, string_to_array(:'attributes', ' ') a, string_to_array(:'roles', ' ') wanted,
        lateral (select array(select pg_get_userbyid(roleid)::text from pg_auth_members where member = r.oid) m) members
      where rolname = :'name'
      END
      )
      [ "$found" = t ] || { echo "the role is missing, or has other attributes or memberships"; exit 1; }
      [ -z "$PASSWORD" ] || PGPASSWORD=$PASSWORD psql -Xwq -h localhost -U "$NAME" -d postgres -c ''
    run: |
      # The statement with the password must not be logged.
      export PGOPTIONS='-c log_statement=none -c log_min_error_statement=panic -c log_min_duration_statement=-1 -c log_min_duration_sample=-1
        -c log_transaction_sample_rate=0 -c pg_stat_statements.track_utility=off'
      psql -Xq1 -f - -v ON_ERROR_STOP=1 -v name="$NAME" -v attributes="$ATTRIBUTES" -v roles="$ROLES" <<'END'
      \set password `printf '%s\n' "$PASSWORD"`
      select format('create role %I', :'name') where not exists (select from pg_roles where rolname = :'name') \gexec
      select format('alter role %I %s%s', :'name', case when a <> all(string_to_array(:'attributes', ' ')) then 'no' end, a)
        from unnest('{superuser,createdb,createrole,replication,bypassrls,login}'::text[]) a \gexec
      select format('alter role %I password %L', :'name', nullif(:'password', '')) \gexec
      select format('revoke %s from %I', roleid::regrole, :'name') from pg_auth_members where pg_get_userbyid(member) = :'name' \gexec
      select format('grant %I to %I', r, :'name') from unnest(string_to_array(:'roles', ' ')) r \gexec
      comment on role :"name" is 'Managed by Muster';
      END
  - name: postgresql-database
    each: "${postgresql_databases}"
    place: after-services
    user: postgres
    environment:
      PGCLUSTER: ${postgresql_version}/main
      PGDATABASE: "${item.name}"
      OWNER: "${item.owner!'postgres'}"
      ENCODING: "${item.encoding!'UTF8'}"
      LOCALE: "${item.locale!'C.UTF-8'}"
      EXTENSIONS: "${(item.extensions![])?join(' ')}"
    readOnly: true
    check: |
      found=$(psql -XAt -v ON_ERROR_STOP=1 -v owner="$OWNER" -v extensions="$EXTENSIONS" <<'END'
      select pg_get_userbyid(datdba) = :'owner' and string_to_array(:'extensions', ' ') <@ array(select extname::text from pg_extension)
      from pg_database where datname = current_database()
      END
      )
      [ "$found" = t ] || { echo "it has another owner, or lacks an extension"; exit 1; }
    run: |
      psql -Xq -d postgres -v ON_ERROR_STOP=1 -v name="$PGDATABASE" -v owner="$OWNER" -v encoding="$ENCODING" -v locale="$LOCALE" <<'END'
      select format('create database %I template template0 owner %I encoding %L locale %L', :'name', :'owner', :'encoding', :'locale')
        where not exists (select from pg_database where datname = :'name') \gexec
      alter database :"name" owner to :"owner";
      END
      psql -Xq -v ON_ERROR_STOP=1 -v extensions="$EXTENSIONS" <<'END'
      select format('create extension if not exists %I cascade', e) from unnest(string_to_array(:'extensions', ' ')) e \gexec
      END
  # This follows the databases, so that a renamed owner can log in until the new one owns them.
  - name: postgresql-former-users
    place: after-services
    user: postgres
    environment:
      PGCLUSTER: ${postgresql_version}/main
      NAMES: "${postgresql_users?map(user -> user.name)?sort?join(' ')}"
      FORMER: from pg_roles where rolcanlogin and shobj_description(oid, 'pg_authid') = 'Managed by Muster' and rolname <> all(string_to_array(:'names', ' '))
    readOnly: true
    check: |
      found=$(echo "select rolname $FORMER" | psql -XAt -v ON_ERROR_STOP=1 -v names="$NAMES")
      [ -z "$found" ] || { echo "these can still log in:" $found; exit 1; }
    run: |
      printf '%s\n' "select format('alter role %I nologin', rolname) $FORMER \\gexec" | psql -Xq -v ON_ERROR_STOP=1 -v names="$NAMES"
  - name: postgresql-reload
    environment:
      PGCLUSTER: ${postgresql_version}/main
      UNIT: postgresql@${postgresql_version}-main
    run: |
      systemctl -q is-active "$UNIT" || exit 0
      ask() { runuser -u postgres -- psql -XAt -c "$1"; }
      wrong=$(ask "select 'pg_hba.conf, line ' || line_number || ': ' || error from pg_hba_file_rules where error is not null")
      [ -z "$wrong" ] || { echo "$wrong" >&2; exit 1; }
      # An option that needs a restart counts as an error of a reload.
      pending=$(ask 'select count(*) from pg_file_settings where error is not null')
      if [ "$pending" = 0 ]; then
        systemctl reload "$UNIT"
      else
        systemctl restart "$UNIT"
      fi
