# Managed by Muster. The last value of an option counts.
[mariadbd]
bind_address = ${mariadb_bind_address}
port = ${mariadb_port}
max_connections = ${mariadb_max_connections}
innodb_buffer_pool_size = ${mariadb_buffer_pool_size}
max_allowed_packet = ${mariadb_max_allowed_packet}
server_id = ${mariadb_server_id}
local_infile = OFF
<#if mariadb_slow_query_seconds gt 0>
slow_query_log = ON
slow_query_log_file = slow.log
long_query_time = ${mariadb_slow_query_seconds}
</#if>
<#if mariadb_binlog_days gt 0>
log_bin = binlog
expire_logs_days = ${mariadb_binlog_days}
</#if>
<#list mariadb_options as name, value>
${name} = <#if value?is_boolean>${value?then('ON', 'OFF')}<#else>"${value?string?replace('\\', '\\\\')?replace('"', '\\"')}"</#if>
</#list>
