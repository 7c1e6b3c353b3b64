# Managed by Muster.
<#-- Redis 6.0 skips any address that is missing, and has no permissions for channels. -->
<#assign old = redis_system.syntax == 6>
bind ${redis_bind?map(address -> old?then(address?remove_beginning('-'), address))?join(' ')}
port ${redis_port}
protected-mode yes
unixsocket /run/redis/redis-server.sock
unixsocketperm 770
pidfile /run/redis/redis-server.pid
logfile /var/log/redis/redis-server.log
dir /var/lib/redis
<#if redis_password != ''>
requirepass "${redis_password?j_string}"
masterauth "${redis_password?j_string}"
</#if>
<#if redis_denied_commands?has_content>
user default on ${(redis_password == '')?then('nopass', '">' + redis_password?j_string + '"')} ~*${old?then('', ' &*')} +@all -${redis_denied_commands?join(' -')}
</#if>
maxmemory ${redis_maxmemory}
maxmemory-policy ${redis_maxmemory_policy}
<#list redis_save as point>
save ${point}
<#else>
save ""
</#list>
appendonly ${redis_appendonly?then('yes', 'no')}
appendfsync ${redis_appendfsync}
databases ${redis_databases}
maxclients ${redis_maxclients}
timeout ${redis_timeout}
<#if redis_replica_of?is_sequence>
replicaof ${redis_replica_of[0].address} ${redis_port}
<#elseif redis_replica_of != ''>
replicaof ${redis_replica_of}
</#if>
<#list redis_options as name, given>
<#list given?is_sequence?then(given, [given]) as value>
${name} ${value?is_boolean?then(value?then('yes', 'no'), value)}
</#list>
</#list>
