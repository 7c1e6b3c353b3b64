# Managed by Muster.
local all,replication all peer
host all,replication all 127.0.0.1/32 scram-sha-256
host all,replication all ::1/128 scram-sha-256
<#list postgresql_access as rule>
<#assign method = rule.method!"scram-sha-256" single = rule.address?matches("[0-9.]+|[^/]*:[^/]*")>
${((rule.tls!true) && method != "reject")?then("hostssl", "host")} ${rule.database!"all"} ${rule.user!"all"} ${rule.address}<#if single>/${rule.address?contains(":")?then(128, 32)}</#if> ${method}
</#list>
<#list postgresql_extra_access as line>
${line}
</#list>
