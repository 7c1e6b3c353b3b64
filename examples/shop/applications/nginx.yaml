format: 2
parameters: [{key: domain}, {key: port, value: 8080}]
packages: [{name: nginx}]
files:
  - name: main
    path: /etc/nginx/nginx.conf
    validate: [nginx, -t, -c, "%s"]
    content: |
      user www-data;
      pid /run/nginx.pid;
      events {}
      http { server { listen ${port?c}; return 200 "${domain} on ${_host.name}"; } }
services: [{name: nginx, enabled: true}]
handlers: [{"on": ["file://main"], do: [{action: reload, resource: "service://nginx"}]}]
