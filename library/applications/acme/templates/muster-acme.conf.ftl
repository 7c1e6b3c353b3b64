# Managed by Muster.
GROUP=${acme_group}
RELOAD='${acme_reload?join(" ")}'
LISTED_NAMES='${acme_certificates?map(c -> c.name)?join(" ")}'
PROXIED=<#if acme_proxied??>${acme_proxied?c}<#else>auto</#if>
HAS_PEERS=${acme_peers?flatten?has_content?c}
