# Managed by Muster.
local all,replication all peer
host all,replication all 127.0.0.1/32 scram-sha-256
host all,replication all ::1/128 scram-sha-256
<#list postgresql_access as rule>
<#list [rule.address]?flatten?map(host -> host?is_hash?then(host.address, host)) as address>
<#assign method = rule.method!"scram-sha-256" single = address?matches("[0-9.]+|[^/]*:[^/]*")>
${((rule.tls!true) && method != "reject")?then("hostssl", "host")} ${rule.database!"all"} ${rule.user!"all"} ${address}<#if single>/${address?contains(":")?then(128, 32)}</#if> ${method}
</#list>
</#list>
<#list postgresql_extra_access as line>
${line}
</#list>
