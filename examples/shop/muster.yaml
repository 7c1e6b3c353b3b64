# nginx on any number of hosts, HAProxy before them, and an administrator on all.
#
#   muster enrol-token create -O acme -E Prod --label role=web    # paste its line on the web servers
#   muster enrol-token create -O acme -E Prod --label role=lb     # and this one on the balancer
#   muster apply -f examples/shop --wait
site: shop
organization: acme
library: [base, nginx, haproxy]

settings:
  base_admins:
    - name: ops
      keys: [] # the public SSH keys of this user
  # haproxy_key: !sealed ...    made by: muster setting seal haproxy_key < site.key

environments:
  Prod:
    drift: enforce
    waves: {batch: 25%, maxFailures: 1}

roles:
  all: {hosts: "*", applications: [base]}
  web:
    hosts: label.role:web
    applications: [nginx]
    settings:
      sites: [{name: shop, domains: [shop.example.org], port: 8080}]
  balancer:
    hosts: label.role:lb
    applications: [haproxy]
    settings:
      backends: !hosts "role:web env:Prod"

# Only hosts that need something of their own. If you apply this first, enrol the machine with a token for --host web1.
hosts:
  Prod/web1: {settings: {workers: 8}}
