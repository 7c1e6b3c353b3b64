format: 2
name: proxy
description: A reverse proxy in front of some backends
parameters:
  - {key: port, value: 8080, schema: {type: integer, minimum: 1, maximum: 65535}}
  - {key: upstreams, value: ["127.0.0.1:3000"], schema: {type: array, items: {type: string}, minItems: 1}}
  - {key: maintenance, value: false, schema: {type: boolean}}
packages: [{name: nginx}]
files:
  - name: site
    path: /etc/nginx/conf.d/proxy.conf
    mode: "644"
    content: |
      upstream backends {
      <#list upstreams as address>
          server ${address};
      </#list>
      }

      server {
          listen ${port};
          server_name ${_host.name};
          location / {
      <#if maintenance>
              return 503;
      <#else>
              proxy_pass http://backends;
      </#if>
          }
      }
services: [{name: nginx, enabled: true}]
handlers:
  - "on": ["file://site"]
    do: [{action: reload, resource: "service://nginx"}]
