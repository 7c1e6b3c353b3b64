#!/bin/sh
# Checks that the account NAME@HOST is unlocked, and has its PLUGIN and PASSWORD.
hash=
[ "$PLUGIN" = unix_socket ] || hash='*'$(printf %s "$PASSWORD" | sha1sum | cut -c-40 | tr a-f A-F | basenc -d --base16 | sha1sum | cut -c-40 | tr a-f A-F)
found=$(echo "select concat_ws(' ', json_value(priv, '$.plugin'), ifnull(json_value(priv, '$.authentication_string'), ''),
    json_extract(priv, '$.auth_or'), nullif(json_extract(priv, '$.account_locked') = 'true', 0))
  from mysql.global_priv where user = '$NAME' and host = '$HOST'" | mariadb -N)
[ "$found" = "$PLUGIN $hash" ] || { echo "the account $NAME@$HOST is missing, is locked or has another password"; exit 1; }
