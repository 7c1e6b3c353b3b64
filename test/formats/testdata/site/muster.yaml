# The site that test/formats/record deploys. It should use as many features as possible, and each release has a copy.
# It must not depend on the real machine's facts, such as its address.
site: recorded
organization: acme

environments:
  Staging: {}
  Prod:
    drift: report
    waves: {batch: 25%}
    gates: {maxHosts: 50%, approvalAbove: 1000}
    settings:
      accepted_systems: [debian 12] # for its old Podman
      postgresql_password: !generate 32
      base_time_sync: true
      haproxy_backends: [{name: web1, address: 192.0.2.1}]

roles:
  web:
    hosts: tier=web
    applications:
      - base
      - ssh-hardening
      - firewall
      - automatic-updates
      - node-exporter
      - docker
      - mariadb
      - postgresql
      - redis
      - nginx
      - haproxy
      - shop
      - legacy
    settings:
      nginx_sites: [{name: shop, port: 8080, root: /srv/shop}]
      haproxy_backend_port: 8080
      postgresql_users: [{name: shop}]
      postgresql_databases: [{name: shop, owner: shop}]
      shop_password: !ref postgresql_password

workflows:
  upgrade:
    hosts: tier=web
    steps:
      - patch: {reboot: if-needed}
      - check: curl -fsS localhost:8080
