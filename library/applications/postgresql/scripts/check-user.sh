#!/bin/sh
# Checks that the role NAME has its ATTRIBUTES, ROLES and PASSWORD.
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
