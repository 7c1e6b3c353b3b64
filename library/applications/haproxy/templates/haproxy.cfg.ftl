<#macro lines all indent="    ">
<#list all as line>
${indent}${line}
</#list>
</#macro>
<#assign acme = haproxy_acme_domains?has_content>
<#assign http = haproxy_mode == "http" tls = acme || haproxy_certificate != "" both = (haproxy_address == "::")?then(" v4v6", "")>
<#if haproxy_cookie != "" && !http><#stop "haproxy_cookie needs haproxy_mode http"></#if>
<#if acme && !http><#stop "haproxy_acme_domains needs haproxy_mode http"></#if>
# Managed by Muster.
global
    log ${haproxy_system.log}
    chroot /var/lib/haproxy
    user haproxy
    group haproxy
    maxconn ${haproxy_connections}
    stats socket ${haproxy_system.socket} mode 660 level admin
    ssl-default-bind-options ssl-min-ver TLSv1.2 no-tls-tickets
    ssl-default-bind-ciphers ECDHE+AESGCM:ECDHE+CHACHA20
<@lines haproxy_extra_global/>

defaults
    log global
    mode ${haproxy_mode}
    option dontlognull
    option redispatch
    timeout connect 5s
    timeout client ${haproxy_timeout}s
    timeout server ${haproxy_timeout}s
    timeout http-request 10s
    timeout tunnel 1h

frontend main
    option ${haproxy_mode}log
<#if http || !tls || !haproxy_tls_only>
    bind ${haproxy_address}:${haproxy_port}${both}
</#if>
<#if tls>
    bind ${haproxy_address}:${haproxy_tls_port}${both} ssl<#if haproxy_certificate != ""> crt /etc/haproxy/certificate.pem</#if><#if acme> crt /var/lib/muster-acme/haproxy.pem</#if>${http?then(" alpn h2,http/1.1", "")}
</#if>
<#if acme>
    acl muster-acme path_beg /.well-known/acme-challenge/
    http-request allow if muster-acme
</#if>
<#if http && tls && haproxy_tls_only>
    http-request redirect code 301 location https://%[req.hdr(host),regsub(:[0-9]+$,)]<#if haproxy_tls_port != 443>:${haproxy_tls_port}</#if>%[pathq] unless { ssl_fc }
</#if>
<#if http>
    http-request set-header X-Forwarded-For %[src]
    http-request set-header X-Forwarded-Proto %[ssl_fc,iif(https,http)]
</#if>
<#if acme>
    use_backend muster-acme if muster-acme
</#if>
<@lines haproxy_extra_frontend/>
    default_backend servers
<#if acme>
<#assign peers = ["127.0.0.1"] + (acme_peers![])?flatten?map(p -> p?is_hash?then(p.address, p))>

backend muster-acme
    timeout connect 2s
    timeout server 5s
<#if peers?size gt 1>
<#-- Concurrent challenges share the round robin, so one attempt for each server can miss the right one. -->
    retries ${(10 * peers?size)?c}
    retry-on all-retryable-errors 404
    option redispatch 1
</#if>
<#list peers as peer>
<#if !peer?matches("[0-9a-fA-F:.]+")><#stop "acme_peers: each peer must be an IP address"></#if>
    server peer${peer?index} ${peer}:8402
</#list>
</#if>

backend servers
    balance ${haproxy_balance}
<#if haproxy_check_path != "">
    option httpchk GET ${haproxy_check_path}
</#if>
<#if haproxy_cookie != "">
    cookie ${haproxy_cookie} insert indirect nocache httponly
</#if>
    default-server check inter ${haproxy_check_interval}s fall 3 rise 2
<@lines haproxy_extra_backend/>
<#list (haproxy_backends![])?flatten as server>
<#assign name = ((server.environment??)?then(server.environment + ":", "") + server.name)?replace("[^A-Za-z0-9_.:-]", "_", "r")>
    server ${name} ${server.address}:${server.port!haproxy_backend_port} weight ${server.weight!1}<#if server.backup!false> backup</#if><#if haproxy_cookie != ""> cookie ${name}</#if>
</#list>
<#if haproxy_stats_port != 0>

frontend statistics
    mode http
    bind ${haproxy_stats_address}:${haproxy_stats_port}
    no log
    http-request use-service prometheus-exporter if { path /metrics }
    stats enable
    stats uri /stats
</#if>

<@lines haproxy_extra ""/>
