# A containerized application with PostgreSQL, behind nginx with a certificate from Let's Encrypt.
# Replace the image, the domain and the email address, and label two Debian 13 hosts in Prod with tier=db and tier=web.
#
#   muster apply examples/shop
#   muster secret set db_password --generate --env Prod --org acme    # rotates the password
site: shop
organization: acme

applications:
  shop:
    compatibility: [{type: debian, minVersion: "13"}, {type: ubuntu, minVersion: "24.04"}]
    packages: [podman, catatonit]
    containers:
      - name: shop
        image: registry.example.org/shop:1.0
        ports: ["127.0.0.1:8080:8080"]
        environment:
          PGHOST: ${databases[0].address}
          PGUSER: shop
          PGPASSWORD: ${db_password}
        health: wget -qO- http://127.0.0.1:8080/

environments:
  Prod:
    drift: enforce
    settings:
      db_password: !generate 32
      databases: !hosts role:db env:Prod

roles:
  db:
    hosts: tier=db
    applications: [postgresql]
    settings:
      postgresql_addresses: ["*"]
      postgresql_users: [{name: shop}]
      postgresql_passwords: {shop: !ref db_password}
      postgresql_databases: [{name: shop, owner: shop}]
      postgresql_access: [{database: shop, user: shop, address: samenet}]
  web:
    hosts: tier=web
    after: [db]
    applications: [shop, nginx, acme]
    settings:
      nginx_sites: [{name: shop, domains: [shop.example.org], acme: true, proxy: "http://127.0.0.1:8080"}]
      acme_email: ops@example.org
