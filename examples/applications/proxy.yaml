description: A reverse proxy in front of some backends
parameters:
  - {key: port, value: 8080, schema: {type: integer, minimum: 1, maximum: 65535}}
  - {key: upstreams, value: ["127.0.0.1:3000"], schema: {type: array, items: {type: string}, minItems: 1}}
  - {key: maintenance, value: false, schema: {type: boolean}}
packages: [nginx]
services: [nginx]
files:
  - path: /etc/nginx/conf.d/proxy.conf
    mode: 644
    source: proxy.conf
    notify: reload nginx
