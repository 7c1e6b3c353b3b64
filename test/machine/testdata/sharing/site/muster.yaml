site: company
settings:
  base_admins: [{name: ops}]
  nginx_sites: []
  postgresql_addresses: ["*"]
  prometheus_interval: 5
environments:
  Prod:
    settings:
      shop_password: !generate 32
      wiki_password: !generate 32
      restic_password: !generate 32
      databases: !hosts role:db
      restic_server: !hosts {select: "role:operations", publicKey: "restic-server:restic_server_key"}
roles:
  all:
    hosts: "*"
    applications: [base, node-exporter]
  operations:
    hosts: tier=operations
    applications: [prometheus, restic-server]
    settings:
      monitored_hosts: !hosts role:all
      prometheus_jobs: !add [{name: node, hosts: !ref monitored_hosts, port: 9100}]
      restic_server_clients: !hosts {select: "role:backed-up", publicKey: "restic:restic_key"}
  backed-up:
    hosts: tier!=operations
    after: [operations]
    applications: [restic]
    settings:
      restic_jobs: !add [{name: homes, paths: [/home]}]
  db:
    hosts: tier=db
    applications: [postgresql]

  shop:
    hosts: tier=web shop=yes
    after: [shop-db]
    applications: [shop, nginx]
    settings:
      nginx_sites: !add [{name: shop, domains: [shop.example.org], proxy: "http://127.0.0.1:8001", default: true}]
      restic_jobs: !add [{name: shop, paths: [/var/lib/shop]}]
      base_admins: !add [{name: shop-team}]
  shop-db:
    hosts: tier=db shop=yes
    applications: [postgresql]
    settings:
      postgresql_users: !add [{name: shop}]
      postgresql_passwords: !add {shop: !ref shop_password}
      postgresql_databases: !add [{name: shop, owner: shop}]
      postgresql_access: !add [{database: shop, user: shop, address: samenet}]
      restic_jobs: !add [{name: shop-db, user: postgres, command: pg_dump shop}]

  wiki:
    hosts: tier=web wiki=yes
    after: [wiki-db]
    applications: [wiki, nginx]
    settings:
      nginx_sites: !add [{name: wiki, domains: [wiki.example.org], proxy: "http://127.0.0.1:8002"}]
      restic_jobs: !add [{name: wiki, paths: [/var/lib/wiki]}]
      base_admins: !add [{name: wiki-team}]
  wiki-db:
    hosts: tier=db wiki=yes
    applications: [postgresql]
    settings:
      postgresql_users: !add [{name: wiki}]
      postgresql_passwords: !add {wiki: !ref wiki_password}
      postgresql_databases: !add [{name: wiki, owner: wiki}]
      postgresql_access: !add [{database: wiki, user: wiki, address: samenet}]
      restic_jobs: !add [{name: wiki-db, user: postgres, command: pg_dump wiki}]
