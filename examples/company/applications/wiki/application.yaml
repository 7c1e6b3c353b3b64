description: A Python application that is small enough to live in the site

packages: [curl, python3, python3-psycopg2]
users: [{name: wiki, system: true}]
directories: [/srv/wiki]

files:
  - {path: /srv/wiki/wiki.py, source: wiki.py, verbatim: true}
  - path: /etc/wiki.env
    mode: "600"
    content: |
      PGHOST=${database_hosts[0].address}
      PGPASSWORD=${wiki_password}
  - path: /etc/systemd/system/wiki.service
    content: |
      [Service]
      User=wiki
      EnvironmentFile=/etc/wiki.env
      ExecStart=/usr/bin/python3 /srv/wiki/wiki.py 8002
      Restart=on-failure
      RestartSec=3
      [Install]
      WantedBy=multi-user.target

services:
  - {name: wiki, health: "curl -fsS localhost:8002/"}
