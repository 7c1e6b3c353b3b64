# Managed by Muster.
<#if docker_proxy != ''>
HTTP_PROXY="${docker_proxy?j_string}"
HTTPS_PROXY="${docker_proxy?j_string}"
NO_PROXY="${docker_no_proxy?flatten?map(host -> host?is_hash?then(host.address, host))?join(',')}"
</#if>
