#!/bin/sh
# Checks that neither GRANTS nor the privileges of ACCOUNT have changed since grants.sh ran.
found=$(echo "show grants for $ACCOUNT" | mariadb -Nr | sed -E 's/ IDENTIFIED .*( WITH GRANT OPTION)/\1/; s/ IDENTIFIED .*//' | sort)
record=$(mariadb -Nre 'select @@datadir')/.muster-grants-$(printf %s "$ACCOUNT" | sha1sum | cut -c-40)
printf %s "$GRANTS$found" | sha256sum | cmp -s - "$record" || { printf '%s has:\n%s\n' "$ACCOUNT" "$found"; exit 1; }
