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
            type: [string, array]
            pattern: &network '^(all|samenet|((25[0-5]|(2[0-4]|1[0-9]|[1-9]?)[0-9])\.){3}(25[0-5]|(2[0-4]|1[0-9]|[1-9]?)[0-9])(/(3[0-2]|[12]?[0-9]))?|[0-9a-fA-F]{0,4}(:[0-9a-fA-F]{0,4}){2,7}(/(12[0-8]|(1[01]|[1-9]?)[0-9]))?)$'
            items:
              anyOf:
                - &host
                  type: [string, object]
                  pattern: *network
                  required: [address]
                  properties: {address: {type: string, pattern: *network}}
                - {type: array, items: *host}
            description: the clients' addresses or networks, `samenet` or `all`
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
    source: templates/muster-options.conf.ftl
  - name: access
    path: /etc/postgresql/${postgresql_version}/main/pg_hba.conf
    notify: run postgresql-reload
    risky: {timeout: 900}
    owner: postgres
    group: postgres
    mode: 640
    source: templates/pg_hba.conf.ftl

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
      RULES: {source: templates/pg_hba.conf.ftl}
      ROLES: "${postgresql_users?map(user -> user.name)?join(' ')}"
      OWNERS: "${postgresql_databases?map(database -> database.name + ':' + (database.owner!'postgres'))?join(' ')}"
    run: {source: scripts/in-use.sh}
  # A guard that has passed doesn't run again, so each version has its own.
  - name: postgresql-keeps-data
    each: "${[postgresql_version?string]}"
    guard: true
    environment: {VERSION: "${item}"}
    run: {source: scripts/keeps-data.sh}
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
        'two users would share postgresql_password: add theirs to postgresql_passwords'><#elseif !postgresql_passwords[item.name]?? &&
        postgresql_passwords?keys?filter(name -> !postgresql_users?map(user -> user.name)?seq_contains(name))?has_content><#stop
        'postgresql_passwords lacks a user, and has an unknown one: correct or remove that name'></#if>${postgresql_passwords[item.name]!postgresql_password}</#if>
    readOnly: true
    check: {source: scripts/check-user.sh}
    run: {source: scripts/user.sh}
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
    check: {source: scripts/check-database.sh}
    run: {source: scripts/database.sh}
  # This follows the databases, so that a renamed owner can log in until the new one owns them.
  - name: postgresql-former-users
    place: after-services
    user: postgres
    environment:
      PGCLUSTER: ${postgresql_version}/main
      NAMES: "${postgresql_users?map(user -> user.name)?sort?join(' ')}"
      FORMER: from pg_roles where rolcanlogin and shobj_description(oid, 'pg_authid') = 'Managed by Muster' and rolname <> all(string_to_array(:'names', ' '))
    readOnly: true
    check: {source: scripts/check-former-users.sh}
    run: {source: scripts/former-users.sh}
  - name: postgresql-reload
    environment:
      PGCLUSTER: ${postgresql_version}/main
      UNIT: postgresql@${postgresql_version}-main
    run: {source: scripts/reload.sh}
