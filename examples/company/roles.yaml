# In Prod, a host has the label tier=web, tier=db or tier=operations. Staging's only host has tier=all.

common:
  hosts: "*"
  applications: [base, ssh-hardening, firewall, node-exporter]
  settings:
    firewall_rules: !add [{ports: [9100], sources: [!ref private_network]}]

# The platform knows nothing about the shop and the wiki, except for their domains.

balancer:
  hosts: label.tier:operations,all
  applications: [haproxy, acme]
  settings:
    haproxy_backends: !ref web_hosts
    haproxy_backend_port: 8080
    haproxy_acme_domains: [!ref shop_domain, !ref wiki_domain]
    firewall_tcp_ports: [80, 443]

monitoring:
  hosts: label.tier:operations,all
  applications: [prometheus]
  settings:
    prometheus_jobs: !add [{name: node, hosts: !ref all_hosts, port: 9100}]
    prometheus_alerts: !add [{name: HostDown, expr: up == 0, for: 5m}]

backups:
  hosts: label.tier:operations,all
  applications: [restic-server]
  settings:
    restic_server_clients: !hosts {select: "role:database", publicKey: "restic:restic_key"}
    firewall_rules: !add [{ports: [2223], sources: !ref restic_server_clients}]

database:
  hosts: label.tier:db,all
  after: [backups]
  applications: [postgresql, restic]
  settings:
    postgresql_addresses: ["*"]
    restic_server: !hosts {select: "role:backups", publicKey: "restic-server:restic_server_key"}
    firewall_rules: !add [{ports: [5432], sources: [!ref private_network]}]

# A host enters web_hosts once it has this role, so the role comes after the applications that it serves.
web:
  hosts: label.tier:web,all
  after: [shop, wiki]
  applications: [nginx]
  settings:
    nginx_sites: [{name: default, port: 8080, default: true}]
    firewall_rules: !add [{ports: [8080], sources: [!ref private_network]}]

# Each application adds its own site, database and backup job.

shop:
  hosts: label.tier:web,all
  after: [database]
  applications: [shop]
  settings:
    nginx_sites: !add [{name: shop, port: 8080, domains: [!ref shop_domain], proxy: "http://127.0.0.1:8001"}]

shop-database:
  hosts: label.tier:db,all
  settings:
    postgresql_users: !add [{name: shop}]
    postgresql_passwords: !add {shop: !ref shop_password}
    postgresql_databases: !add [{name: shop, owner: shop}]
    postgresql_access: !add [{database: shop, user: shop, address: !ref private_network}]
    restic_jobs: !add [{name: shop, user: postgres, command: pg_dump --format=custom --compress=0 shop}]

wiki:
  hosts: label.tier:web,all
  after: [database]
  applications: [wiki]
  settings:
    nginx_sites: !add [{name: wiki, port: 8080, domains: [!ref wiki_domain], proxy: "http://127.0.0.1:8002"}]

wiki-database:
  hosts: label.tier:db,all
  settings:
    postgresql_users: !add [{name: wiki}]
    postgresql_passwords: !add {wiki: !ref wiki_password}
    postgresql_databases: !add [{name: wiki, owner: wiki}]
    postgresql_access: !add [{database: wiki, user: wiki, address: !ref private_network}]
    restic_jobs: !add [{name: wiki, user: postgres, command: pg_dump --format=custom --compress=0 wiki}]
