#!/bin/sh
# Fails if an existing cluster would lose an address, an access rule, a password or an owner.
# shellcheck disable=SC2153 # the names in capitals come from the environment
set -f
directory=/etc/postgresql/$VERSION/main
command -v pg_lsclusters >/dev/null && ! grep -qs '^# Managed by Muster' "$directory/pg_hba.conf" || exit 0
refuse() { echo "$1. Copy what you need into settings, and set postgresql_take_over"; exit 1; }
as_postgres() { setpriv --reuid postgres --regid postgres --init-groups "$@"; }
option() { as_postgres "/usr/lib/postgresql/$VERSION/bin/postgres" -C "$1" -c config_file="$directory/postgresql.conf"; }
# The options of a rule are omitted, because they may contain a password.
rules() { awk '{ sub(/#.*/, "") } NF { line = $1 " " $2 " " $3 " " $4 ($1 == "local" ? "" : " " $5); sub(/ +$/, "", line); print line }'; }
other=$(pg_lsclusters -h | awk -v own="$VERSION"/main -v port="$PORT" '$1 "/" $2 != own && $3 == port { print $1 "/" $2 }')
[ -z "$other" ] || refuse "the cluster $other uses port $PORT: set postgresql_version or postgresql_port"
[ -e "$directory/pg_hba.conf" ] && [ -x "/usr/lib/postgresql/$VERSION/bin/postgres" ] || exit 0
lost=$(
  port=$(option port)
  [ "$port" = "$PORT" ] || echo "port $port"
  addresses=$(option listen_addresses)
  for address in $(echo "$addresses" | tr , ' '); do
    case " localhost 127.0.0.1 ::1 $ADDRESSES " in *" $address "*|*' * '*) ;; *) echo "the address $address";; esac
  done
  rules <"$directory/pg_hba.conf" | grep -vxF "$(echo "$RULES" | rules)" |
    grep -vxE 'local (all|replication) [^ ]+ peer|host (all|replication) all (127.0.0.1/32|::1/128) scram-sha-256' | sed 's/.*/the rule "&"/'
  [ -z "$ROLES$OWNERS" ] || as_postgres psql -XAt -p "$port" -v ON_ERROR_STOP=1 -v roles="$ROLES" -v owners="$OWNERS" <<'END' || echo 'perhaps more (start it to find out)'
select 'the password and attributes of the role ' || rolname from pg_roles
  where rolname = any(string_to_array(:'roles', ' ')) and shobj_description(oid, 'pg_authid') is distinct from 'Managed by Muster';
select 'the owner of the database ' || datname from pg_database, unnest(string_to_array(:'owners', ' ')) wanted
  where datname = split_part(wanted, ':', 1) and pg_get_userbyid(datdba) <> split_part(wanted, ':', 2);
END
)
[ -z "$lost" ] || refuse "the existing cluster would lose: $(echo "$lost" | paste -sd';' | sed 's/;/; /g')"
