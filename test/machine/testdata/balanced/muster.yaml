# nginx on any number of hosts, HAProxy before them, and an administrator on all.
site: shop
organization: acme

settings:
  base_admins:
    - name: ops
      keys: [] # the public SSH keys of this user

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
      nginx_sites: [{name: shop, domains: [shop.example.org], port: 8080}]
  balancer:
    hosts: label.role:lb
    applications: [haproxy]
    settings:
      haproxy_backends: !hosts "role:web env:Prod"
      haproxy_backend_port: 8080

# Only hosts that need something of their own. A machine needs a token with --host to become such a host.
hosts:
  Prod/web1: {settings: {nginx_workers: 8}}
