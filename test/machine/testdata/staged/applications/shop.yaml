description: A page that shows its release, and the migration of its database
parameters:
  - {key: release, description: version of the shop, schema: {type: string}}
  - {key: schema, description: version of the database schema that the release needs, schema: {type: integer}}
  - {key: databases, description: the database servers, schema: {type: array}}
  - {key: postgresql_password, description: password of the database user shop, schema: {type: string, secret: true}}
packages: [postgresql-client]
directories: [/srv/shop]
files:
  - path: /srv/shop/index.html
    content: |
      shop on ${_host.name} ${release}
commands:
  # One web server runs this before it switches to the new page, and the others wait for it. It runs again only when
  # the script or its environment is new, so a revert does not repeat it. A new password or database address is new too.
  - name: migrate
    place: before-files
    once: true
    environment:
      SCHEMA: "${schema?c}"
      PGHOST: "${databases[0].address}"
      PGPASSWORD: "${postgresql_password}"
    run: |
      psql -Xq -U shop -v ON_ERROR_STOP=1 -v schema="$SCHEMA" <<'END'
      create table if not exists migrations (version integer, ran timestamptz default now());
      insert into migrations (version) values (:schema);
      END
