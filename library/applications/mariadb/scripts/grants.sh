#!/bin/sh
# Replaces the privileges of ACCOUNT with GRANTS.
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
