# nginx behind HAProxy, and an orchestration that upgrades one web server at a time, so that no request fails.
#
#   muster apply examples/rolling-upgrade
#   muster token create --org acme --env Prod --label role=lb       # paste its line on the balancer, whose name is lb,
#   muster token create --org acme --env Prod --label role=web      # and this one on two or more web servers
#   muster rollout orchestration run upgrade --org acme --dry-run
#   muster rollout orchestration run upgrade --org acme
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

orchestrations:
  upgrade:
    description: Installs updates on the web servers, each while it is out of the balancer
    query: role:web env:Prod
    applicationsOperations:
      - {action: command, host: Prod/lb, argv: [lbctl, drain, "Prod:${_host.name}"]}
      - {action: patch, restart: true, reboot: if-needed}
      - {action: check, argv: [curl, -fsS, "http://localhost:8080/"]}
      - {action: command, host: Prod/lb, argv: [lbctl, ready, "Prod:${_host.name}"]}
