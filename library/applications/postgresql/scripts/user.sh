#!/bin/sh
# Creates the role NAME, and sets its ATTRIBUTES, ROLES and PASSWORD.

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
