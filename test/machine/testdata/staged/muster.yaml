# A load balancer, two web servers and a database, in Staging and in Prod. Staging receives every change first.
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
