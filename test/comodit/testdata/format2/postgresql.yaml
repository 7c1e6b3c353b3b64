format: 2
name: postgresql
parameters:
  - {key: version, value: "${_facts.osVersion?switch('12', 15, '13', 17)}"}
  - {key: options, value: {max_connections: 100}}
  - {key: databases, value: []}
  - {key: db_password, generate: 32}
packages: [{name: "postgresql-${version}"}]
services: [{name: "postgresql@${version}-main", enabled: true}]
resources:
  - collection: ini
    name: option
    each: "${options}"
    attributes:
      path: /etc/postgresql/${version}/main/postgresql.conf
      key: "${item.key}"
      value: "'${item.value}'"
  - collection: commands
    name: role
    place: after-services
    attributes:
      user: postgres
      environment: {PGPASSWORD: "${db_password}"}
      check: psql -h localhost -U app postgres -c 'select 1'
      run: |
        createuser app 2>/dev/null || true
        printf '%s\n' '\getenv p PGPASSWORD' "alter role app password :'p'" | psql -v ON_ERROR_STOP=1
  - collection: commands
    name: database
    each: "${databases}"
    place: after-services
    attributes:
      user: postgres
      environment: {DB: "${item}"}
      check: psql "$DB" -c 'select 1'
      run: createdb -O app "$DB"
