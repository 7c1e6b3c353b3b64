# Managed by Muster.
<#if base_system.chrony_directory??>
confdir ${base_system.chrony_directory}/conf.d
sourcedir ${base_system.chrony_directory}/sources.d
</#if>
<#list base_time_servers?flatten?map(host -> host?is_hash?then(host.address, host)) as server>
server ${server} iburst
</#list>
<#list base_time_pools as pool>
pool ${pool} iburst
</#list>
<#if !base_time_servers?flatten?has_content>
sourcedir /run/chrony-dhcp
</#if>
<#list base_time_clients?flatten?map(host -> host?is_hash?then(host.address, host)) as network>
allow ${network}
</#list>
driftfile ${base_system.chrony_drift}
ntsdumpdir /var/lib/chrony
makestep 1 3
rtcsync
