# A load balancer, two web servers and a database, in Staging and in Prod. Staging receives every change first.
#
#   muster apply examples/staged
#   muster promote Prod --org acme
#   muster token create --org acme --env Staging --label role=db      # likewise for role=web and role=lb, and for Prod
#
# The machines can enroll in any order. To release, change `release` and `schema` below, and then:
#
#   muster apply examples/staged
#   muster promote Prod --org acme
#
# .github/workflows/site.yml does the same from a repository that has this directory as its root.
site: staged
organization: acme

settings:
  release: "1.0"
  schema: 1

environments:
  Staging:
    settings:
      postgresql_password: !generate 32
      databases: !hosts "role:db env:Staging"
      haproxy_backends: !hosts "role:web env:Staging"
  Prod:
    promoteFrom: Staging
    waves: {batch: 1}
    settings:
      postgresql_password: !generate 32
      databases: !hosts "role:db env:Prod"
      haproxy_backends: !hosts "role:web env:Prod"

roles:
  db:
    hosts: label.role:db
    applications: [postgresql]
    settings:
      postgresql_addresses: ["*"]
      postgresql_users: [{name: shop}]
      postgresql_databases: [{name: shop, owner: shop}]
      postgresql_access: [{database: shop, user: shop, address: samenet}]
  web:
    hosts: label.role:web
    after: [db]
    applications: [nginx, shop]
    settings:
      nginx_sites: [{name: shop, port: 8080, root: /srv/shop}]
  balancer:
    hosts: label.role:lb
    applications: [haproxy]
    settings:
      haproxy_backend_port: 8080
