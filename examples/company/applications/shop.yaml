description: A Python application from its own Git repository, with a virtualenv and migrations

packages: [curl, git, python3-venv, python3-psycopg2]
users: [{name: shop, system: true}]

git:
  - {path: /srv/shop, url: "https://git.example.com/shop.git", revision: "${shop_version}"}

virtualenvs:
  - {path: /opt/shop, owner: shop, requirements: /srv/shop/requirements.txt, systemPackages: true}

commands:
  # One web host runs this before it restarts the shop, and the others wait for it. It runs again when SCHEMA is new.
  - name: migrate
    once: true
    user: shop
    directory: /srv/shop
    environment:
      SCHEMA: "${shop_schema?c}"
      PGHOST: "${database_hosts[0].address}"
      PGPASSWORD: "${shop_password}"
    run: /opt/shop/bin/python migrate.py "$SCHEMA"

files:
  - path: /etc/shop.env
    mode: "600"
    content: |
      DOMAIN=${shop_domain}
      PGHOST=${database_hosts[0].address}
      PGPASSWORD=${shop_password}
  - path: /etc/systemd/system/shop.service
    content: |
      [Service]
      User=shop
      WorkingDirectory=/srv/shop
      EnvironmentFile=/etc/shop.env
      ExecStart=/opt/shop/bin/python shop.py 8001
      Restart=on-failure
      RestartSec=3
      [Install]
      WantedBy=multi-user.target

services:
  # The check queries the database, so a change that locks the shop out fails, even on another host.
  - {name: shop, health: "curl -fsS localhost:8001/"}
