#!/bin/sh
# Creates the database PGDATABASE, sets its OWNER, and adds its EXTENSIONS.
psql -Xq -d postgres -v ON_ERROR_STOP=1 -v name="$PGDATABASE" -v owner="$OWNER" -v encoding="$ENCODING" -v locale="$LOCALE" <<'END'
select format('create database %I template template0 owner %I encoding %L locale %L', :'name', :'owner', :'encoding', :'locale')
  where not exists (select from pg_database where datname = :'name') \gexec
alter database :"name" owner to :"owner";
END
psql -Xq -v ON_ERROR_STOP=1 -v extensions="$EXTENSIONS" <<'END'
select format('create extension if not exists %I cascade', e) from unnest(string_to_array(:'extensions', ' ')) e \gexec
END
