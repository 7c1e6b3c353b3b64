#!/bin/sh
# Creates or unlocks the account NAME@HOST, and sets its PLUGIN and PASSWORD.
hash=
[ "$PLUGIN" = unix_socket ] || hash='*'$(printf %s "$PASSWORD" | sha1sum | cut -c-40 | tr a-f A-F | basenc -d --base16 | sha1sum | cut -c-40 | tr a-f A-F)
# shellcheck disable=SC2016 # the single quotes belong to the SQL
login="identified via $PLUGIN ${hash:+using '$hash'}"
echo "create user if not exists '$NAME'@'$HOST' $login; alter user '$NAME'@'$HOST' $login account unlock" | mariadb
