packages: [git, python3-venv, python3-psycopg2]
users: [{name: shop, system: true}]
directories: [{path: /var/lib/shop, owner: shop}]
git: [{path: /srv/shop, url: /opt/origin, revision: v1}]
virtualenvs: [{path: /opt/shop, owner: shop, requirements: /srv/shop/requirements.txt, systemPackages: true}]
files:
  - path: /etc/shop.env
    mode: "600"
    content: |
      PGHOST=${databases[0].address}
      PGPASSWORD=${shop_password}
  - path: /etc/systemd/system/shop.service
    content: |
      [Service]
      User=shop
      EnvironmentFile=/etc/shop.env
      ExecStart=/opt/shop/bin/python /srv/shop/server.py 8001
      [Install]
      WantedBy=multi-user.target
services: [shop]
