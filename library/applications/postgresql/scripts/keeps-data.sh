#!/bin/sh
# Fails if the databases are in the cluster of another version than VERSION.
for file in /etc/postgresql/*/main/conf.d/muster-listen.conf; do
  old=$(echo "$file" | cut -d/ -f4)
  [ "$old" != "$VERSION" ] || continue
  [ -e "/etc/postgresql/$old/main/postgresql.conf" ] || continue
  # pg_upgradecluster creates the new cluster, and keeps the old one from starting.
  if [ -e "/etc/postgresql/$VERSION/main/postgresql.conf" ] && ! grep -qs '^auto' "/etc/postgresql/$old/main/start.conf"; then continue; fi
  echo "the databases are in the cluster $old/main, and PostgreSQL $VERSION would start without them." \
    "Move them with pg_upgradecluster first, or set postgresql_version to $old"
  exit 1
done
