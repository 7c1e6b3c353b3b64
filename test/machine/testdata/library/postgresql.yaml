packages: [postgresql]
answers: su - postgres -c 'psql -Atc "show server_version"' | grep "^$(ls /etc/postgresql)\."
steps:
  - drift: echo 'host all all all trust' | tee -a /etc/postgresql/*/main/pg_hba.conf
  - set: {postgresql_options: {work_mem: much}}
    fails: invalid value for parameter "work_mem"
  - set: {postgresql_options: {shared_preload_libraries: missing}}
    fails: undone
  - set: {postgresql_options: {}, postgresql_extra_access: [nonsense]}
    fails: undone
  - run: systemctl restart 'postgresql@*'
    set: {postgresql_extra_access: []}
  - run: head -1 /var/lib/postgresql/*/main/postmaster.pid >/root/pid
    set:
      postgresql_options: {work_mem: 8MB, log_statement: all, log_line_prefix: "it's \\ "}
      postgresql_passwords: {shop: "pl'anted $x"}
      postgresql_users: [{name: shop, attributes: [createdb], roles: [pg_monitor]}, {name: other}, {name: daemon, authentication: peer}]
      postgresql_databases: [{name: shop, owner: shop, extensions: [pg_trgm]}]
    check: |
      export PGPASSWORD="pl'anted \$x"
      psql -At -h localhost -U shop shop -c "select current_setting('work_mem'), similarity('a', 'a'), current_setting('log_line_prefix')" | grep -xF "8MB|1|it's \\ "
      head -1 /var/lib/postgresql/*/main/postmaster.pid | cmp - /root/pid
      if grep -rF 'anted $x' /var/log/postgresql; then exit 1; fi
  - drift: su - postgres -c "psql -c \"alter role shop password 'another'\""; systemctl restart muster-agent
  - set:
      postgresql_users: [{name: shop}]
      postgresql_options: {max_connections: 50}
      postgresql_key: $KEY
      postgresql_certificate: $CERTIFICATE
      postgresql_access: [{address: samenet, database: shop}, {address: "fd00::1", method: reject}, {address: 10.1.1.1}]
      postgresql_addresses: ["*"]
      postgresql_port: 5433
    check: |
      export PGPASSWORD="pl'anted \$x" PGSSLMODE=verify-ca PGSSLROOTCERT=/root/certificate.pem
      psql -At -h $(hostname -I | cut -d' ' -f1) -p 5433 -U shop shop -c "select current_setting('max_connections'),
        array(select rolname from pg_roles where rolcanlogin order by 1), pg_has_role('pg_monitor', 'member')" | grep -xF '50|{postgres,shop}|f'
uninstalled: test ! -e /usr/lib/postgresql/*/bin/postgres -a -e /var/lib/postgresql/*/main/PG_VERSION
