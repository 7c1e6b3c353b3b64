# nginx behind HAProxy, and a workflow that upgrades one web server at a time, so that no request fails.
#
#   muster apply examples/rolling-upgrade
#   muster token create --org acme --env Prod --label role=lb       # paste its line on the balancer, whose name is lb,
#   muster token create --org acme --env Prod --label role=web      # and this one on two or more web servers
#   muster workflow run upgrade --org acme --dry-run
#   muster workflow run upgrade --org acme
site: rolling-upgrade
organization: acme

environments:
  Prod: {}

applications:
  curl: {packages: [curl]}

roles:
  web:
    hosts: label.role:web
    applications: [nginx, curl]
    settings:
      nginx_sites: [{name: shop, port: 8080}]
  balancer:
    hosts: label.role:lb
    applications: [haproxy, lbctl]
    settings:
      haproxy_backends: !hosts "role:web env:Prod"
      haproxy_backend_port: 8080

workflows:
  upgrade:
    description: Installs updates on the web servers, each while it is out of the balancer
    hosts: role:web env:Prod
    steps:
      - {run: "lbctl drain Prod:${_host.name}", host: lb}
      - patch: {restart: true, reboot: if-needed}
      - check: curl -fsS http://localhost:8080/
      - {run: "lbctl ready Prod:${_host.name}", host: lb}
