site: shop
organization: acme
settings:
  admins: [anna]
environments:
  Prod:
    settings: {domain: shop.example.org}
    drift: enforce
    waves: {batch: 25%, maxFailures: 1}
roles:
  all: {hosts: "*", applications: [base]}
  web: {hosts: "label.role:web", applications: [nginx]}
  balancer:
    hosts: label.role:lb
    applications: [haproxy]
    settings: {backends: {web1: 192.0.2.11, web2: 192.0.2.12, web3: 192.0.2.13}}
