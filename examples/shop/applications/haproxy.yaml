format: 2
parameters: [{key: backends, schema: {type: object}}, {key: port, value: 8080}]
packages: [{name: haproxy}]
files:
  - name: main
    path: /etc/haproxy/haproxy.cfg
    validate: [haproxy, -c, -f, "%s"]
    content: |
      defaults
        mode http
        timeout connect 5s
        timeout client 30s
        timeout server 30s
      listen shop
        bind :80
      <#list backends?keys as name>
        server ${name} ${backends[name]}:${port?c} check
      </#list>
services: [{name: haproxy, enabled: true}]
