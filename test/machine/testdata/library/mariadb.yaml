optIn: true
packages: [mariadb-server]
settings:
  mariadb_databases: [{name: my_shop}, {name: my-shop, collation: latin1_swedish_ci}]
  mariadb_passwords: {shop: "it's \\ $(a) \"secret\""}
  mariadb_users:
    - {name: shop, grants: {my_shop: [ALL]}}
    - {name: report, host: ["127.0.0.%", [{address: 192.0.2.7}]], grants: {"*": [PROCESS, REPLICATION CLIENT], my-shop: [SELECT, SHOW VIEW]}}
    - {name: nobody, authentication: unix_socket}
answers: |
  export MYSQL_PWD='it'\''s \ $(a) "secret"'
  mariadb -h 127.0.0.1 -u shop my_shop -e 'create table if not exists orders select 42 as id'
  mariadb -u shop my-shop -e 'select 1' 2>&1 | grep 'Access denied'
  MYSQL_PWD=wrong mariadb -u shop -e 'select 1' 2>&1 | grep 'Access denied'
  MYSQL_PWD= mariadb -h 127.0.0.1 -u report -e 'select 1' 2>&1 | grep 'Access denied'
  runuser -u nobody -- mariadb -e 'select 1'
  ss -Htln | grep 127.0.0.1:3306
steps:
  - drift: systemctl stop mariadb
  # The agent checks at its start. Each step damages one resource, because only the drift that is already reported is reapplied.
  - drift: mariadb -e 'drop database `my-shop`'; systemctl restart muster-agent
  - drift: mariadb -e "alter user shop@localhost identified by 'x'"; systemctl restart muster-agent
  - drift: mariadb -e 'grant select on *.* to shop@localhost with grant option'; systemctl restart muster-agent
  - set: {mariadb_options: {nonsense: 1}}
    fails: unknown variable
  - set: {mariadb_options: {socket: /missing/socket}} # valid, but the server does not start
    fails: undone
  - set: {mariadb_options: {wait_timeout: 600, init_connect: 'set @a = "#1"'}, mariadb_binlog_days: 3}
    check: test "$(mariadb -Ne 'select concat_ws(",", @@wait_timeout, @@init_connect, @@log_bin + 0)')" = '600,set @a = "#1",1'
  - set: {mariadb_users: [{name: a}, {name: b}]}
    fails: two users would share
  - set:
      mariadb_users: [{name: shop, grants: {my_shop.orders: [SELECT, GRANT OPTION]}}]
      mariadb_passwords: {shop: other}
      mariadb_databases: []
    check: |
      MYSQL_PWD=other mariadb -u shop -Ne 'select id from my_shop.orders' | grep 42
      MYSQL_PWD=other mariadb -u shop -e 'delete from my_shop.orders' 2>&1 | grep denied
      runuser -u nobody -- mariadb -e 'select 1' 2>&1 | grep locked
uninstalled: test ! -e /usr/sbin/mariadbd -a -e /var/lib/mysql/my_shop/orders.ibd
