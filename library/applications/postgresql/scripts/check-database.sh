#!/bin/sh
# Checks that the database PGDATABASE has its OWNER and EXTENSIONS.
found=$(psql -XAt -v ON_ERROR_STOP=1 -v owner="$OWNER" -v extensions="$EXTENSIONS" <<'END'
select pg_get_userbyid(datdba) = :'owner' and string_to_array(:'extensions', ' ') <@ array(select extname::text from pg_extension)
from pg_database where datname = current_database()
END
)
[ "$found" = t ] || { echo "it has another owner, or lacks an extension"; exit 1; }
