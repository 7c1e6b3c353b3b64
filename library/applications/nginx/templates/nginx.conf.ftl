<#function addresses hosts>
<#return hosts?flatten?map(host -> host?is_hash?then(host.address, host))>
</#function>
<#macro lines all indent>
<#list all as line>
${indent}${line}
</#list>
</#macro>
<#macro listen site port options>
<#local flags = options + (site.default!false)?then(" default_server", "")>
<#if site.address??>
        listen ${site.address?contains(":")?then("[" + site.address + "]", site.address)}:${port}${flags};
<#else>
        listen ${port}${flags};
<#if nginx_ipv6>
        listen [::]:${port}${flags};
</#if>
</#if>
</#macro>
<#macro access of indent>
<#if of.allow??>
<#list addresses(of.allow) as network>
${indent}allow ${network};
</#list>
${indent}deny all;
</#if>
<#if of.password_file??>
${indent}auth_basic "Restricted";
${indent}auth_basic_user_file ${of.password_file};
</#if>
</#macro>
<#macro target of>
<#if of.redirect?? && of.proxy??><#stop "nginx_sites: state proxy or redirect, not both"></#if>
<#if of.redirect??>
            return 301 ${of.redirect};
<#elseif of.proxy??>
            proxy_pass ${of.proxy};
</#if>
</#macro>
<#macro challenge>
        location ^~ /.well-known/acme-challenge/ {
            allow all;
            auth_basic off;
            proxy_pass http://muster-acme;
            proxy_connect_timeout 2s;
            proxy_read_timeout 5s;
            proxy_next_upstream error timeout http_404;
        }
</#macro>
<#function endpoints site>
<#local tls = site.tls!(site.certificate_file?? || (site.acme!false))>
<#local ports = [site.port!80] + tls?then([site.tls_port!443], []) domains = site.domains![site.name]>
<#return ports?map(port -> domains?map(domain -> "${domain?lower_case} on ${site.address!'*'}:${port}"))>
</#function>
<#-- nginx only warns about a repeated domain, and sends all its requests to the first site. -->
<#assign served = nginx_sites?map(site -> endpoints(site)?flatten)?flatten?sort>
<#list served as endpoint>
<#if endpoint?has_next && endpoint == served[endpoint?index + 1]>
<#stop "nginx_sites: a domain is listed twice for the same port: keep it in only one site">
</#if>
</#list>
# Managed by Muster.
user ${nginx_system.user};
pid /run/nginx.pid;
error_log /var/log/nginx/error.log;
worker_processes ${nginx_workers};
worker_rlimit_nofile ${nginx_connections * 2};
include ${nginx_system.modules}/*.conf;
<@lines nginx_extra ""/>

events {
    worker_connections ${nginx_connections};
}

http {
    include /etc/nginx/mime.types;
    default_type application/octet-stream;
    access_log /var/log/nginx/access.log;
    server_tokens off;
    server_names_hash_bucket_size 128;
    types_hash_max_size 4096;
    sendfile on;
    tcp_nopush on;
    client_max_body_size ${nginx_max_body};
    gzip ${nginx_gzip?then("on", "off")};
    gzip_vary on;
    gzip_types text/plain text/css text/xml application/javascript application/json application/xml image/svg+xml;
    ssl_protocols TLSv1.2 TLSv1.3;
    ssl_ciphers ECDHE+AESGCM:ECDHE+CHACHA20;
    ssl_session_cache shared:tls:10m;
    ssl_session_tickets off;
    map $http_upgrade $muster_connection { default upgrade; "" close; }
    proxy_http_version 1.1;
    proxy_set_header Host $host;
    proxy_set_header Upgrade $http_upgrade;
    proxy_set_header Connection $muster_connection;
    proxy_set_header X-Real-IP $remote_addr;
    proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;
    proxy_set_header X-Forwarded-Proto $scheme;
<@lines nginx_extra_http "    "/>
<#if nginx_keep_sites>
    include /etc/nginx/conf.d/*.conf;
    include /etc/nginx/sites-enabled/*;
</#if>
<#list nginx_upstreams as name, servers>

    upstream ${name} {
<#if servers?is_hash>
<#list addresses(servers.hosts) as address>
        server ${address?contains(":")?then("[" + address + "]", address)}:${servers.port}<#if servers.options??> ${servers.options}</#if>;
<#else>
<#stop "nginx_upstreams: an upstream's list of hosts is empty: add a host, or remove the upstream">
</#list>
<#else>
<#list servers as server>
<#if server?is_hash><#stop "nginx_upstreams: a host list has no ports: write {hosts: !ref LIST, port: 8080}"></#if>
        server ${server};
</#list>
</#if>
    }
</#list>
<#if nginx_sites?filter(s -> s.acme!false)?has_content>

    upstream muster-acme {
<#list ["127.0.0.1"] + addresses(acme_peers![]) as peer>
<#if !peer?matches("[0-9a-fA-F:.]+")><#stop "acme_peers: each peer must be an IP address"></#if>
        server ${peer?contains(":")?then("[" + peer + "]", peer)}:8402 max_fails=0;
</#list>
    }
</#if>
<#list nginx_sites as site>
<#assign acme = site.acme!false>
<#if acme && (site.certificate_file?? || !(site.tls!true))><#stop "nginx_sites: a site with acme cannot have certificate_file or tls: false"></#if>
<#assign pem = acme?then("/var/lib/muster-acme/" + site.name + ".pem", "/etc/nginx/certificate.pem")>
<#assign tls = site.tls!(site.certificate_file?? || acme) names = (site.domains![site.name])?join(" ") secure = site.tls_port!443>
<#assign redirects = tls && (site.https_only!true)>
<#if tls && !acme && !site.certificate_file?? && nginx_certificate == ""><#stop "nginx_sites: a site with tls needs acme, nginx_certificate or certificate_file"></#if>
<#if redirects>

    server {
<@listen site site.port!80 ""/>
        server_name ${names};
<#if acme>
<@challenge/>
<#else>
        location /.well-known/acme-challenge/ { root /var/www/acme; }
</#if>
        location / { return 301 https://$host<#if secure != 443>:${secure}</#if>$request_uri; }
    }
</#if>

    server {
<#if !redirects>
<@listen site site.port!80 ""/>
</#if>
<#if tls>
<@listen site secure nginx_system.http2_directive?then(" ssl", " ssl http2")/>
<#if nginx_system.http2_directive>
        http2 on;
</#if>
        ssl_certificate ${site.certificate_file!pem};
        ssl_certificate_key ${site.key_file!pem};
<#if site.hsts??>
        add_header Strict-Transport-Security "max-age=${site.hsts}" always;
</#if>
</#if>
        server_name ${names};
        access_log /var/log/nginx/${site.name}.access.log;
        root ${site.root!("/var/www/" + site.name)};
        index ${(site.index!["index.html"])?join(" ")};
<@access site "        "/>
<@lines site.extra![] "        "/>
<#if acme && !redirects>
<@challenge/>
</#if>
<#list site.locations![] as location>
        location ${location.path} {
<#if location.root??>
            root ${location.root};
</#if>
<@access location "            "/>
<@target location/>
<@lines location.extra![] "            "/>
        }
</#list>
<#if site.proxy?? || site.redirect??>
        location / {
<@target site/>
        }
</#if>
    }
</#list>
<#if !nginx_keep_sites>

    include /etc/nginx/conf.d/*.conf;
</#if>
}
