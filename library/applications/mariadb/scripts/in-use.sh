#!/bin/sh
# Fails if an existing server would lose an address, a limit or an account's password.
[ ! -e /etc/mysql/mariadb.conf.d/90-muster.cnf ] || exit 0
refuse() { echo "$1. Copy what you need into settings, and set mariadb_take_over"; exit 1; }
if dpkg-query -Wf '${db:Status-Status}\n' 'mysql-server*' 'mysql-community-server*' 2>/dev/null | grep -qx installed; then
  refuse 'the MySQL server would be removed'
fi
command -v mariadbd >/dev/null || exit 0
lost=$(mariadb -N <<END
select concat('bind_address ', ifnull(@@bind_address, '*')) from dual
  where '$ADDRESS' not in ('*', '0.0.0.0', ifnull(@@bind_address, '*'));
select concat('port ', @@port) from dual where @@port <> $PORT;
select concat('server_id ', @@server_id) from dual where @@server_id <> $SERVER;
select concat('max_connections ', @@max_connections) from dual where @@max_connections > $CONNECTIONS;
select concat('max_allowed_packet ', @@max_allowed_packet) from dual where @@max_allowed_packet > $(numfmt --from=iec "$PACKET");
select concat('innodb_buffer_pool_size ', @@innodb_buffer_pool_size) from dual where @@innodb_buffer_pool_size > $(numfmt --from=iec "$POOL");
select distinct 'LOAD DATA LOCAL' from information_schema.schemata
  where @@local_infile and not $HAS_INFILE and schema_name not in ('information_schema', 'mysql', 'performance_schema', 'sys');
select concat('the password and privileges of ', user, '@', host) from mysql.global_priv where concat(user, '@', host) in ($ACCOUNTS);
END
) || refuse 'MariaDB is installed, but root cannot ask it what would change: start it'
[ -z "$lost" ] || refuse "the existing server would lose: $(echo "$lost" | paste -sd,)"
