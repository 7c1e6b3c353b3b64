format: 2
name: nginx
parameters:
  - {key: workers, value: "${_facts.cpus}"}
  - {key: user, value: "${_facts.osFamily?switch('debian', 'www-data', 'nginx')}"}
  - {key: sites, value: []}      # [{name: shop.example.org, port: 8080}]
  - {key: backends, schema: {type: array, minItems: 1}}
packages: [{name: nginx}]
files:
  - name: main
    path: /etc/nginx/nginx.conf
    validate: [nginx, -t, -c, "%s"]
    content: |
      user ${user};
      pid /run/nginx.pid;
      worker_processes ${workers};
      events {}
      http { include /etc/nginx/conf.d/*.conf; }
  - name: site
    each: "${sites}"
    path: /etc/nginx/conf.d/${item.name}.conf
    content: |
      upstream ${item.name} {
      <#list backends as host>
        server ${host.address}:${item.port};
      </#list>
      }
      server { server_name ${item.name}; location / { proxy_pass http://${item.name}; } }
  - {name: sample, path: /etc/nginx/conf.d/default.conf, ensure: absent,
     when: "${_facts.osFamily == 'redhat'}"}
services: [{name: nginx, enabled: true}]
handlers:
  - "on": ["file://main", "file://site"]
    do: [{action: reload, resource: "service://nginx"}]
