packages: [git, python3-venv, python3-psycopg2]
users: [{name: wiki, system: true}]
directories: [{path: /var/lib/wiki, owner: wiki}]
git: [{path: /srv/wiki, url: /opt/origin, revision: v1}]
virtualenvs: [{path: /opt/wiki, owner: wiki, requirements: /srv/wiki/requirements.txt, systemPackages: true}]
files:
  - path: /etc/wiki.env
    mode: "600"
    content: |
      PGHOST=${databases[0].address}
      PGPASSWORD=${wiki_password}
  - path: /etc/systemd/system/wiki.service
    content: |
      [Service]
      User=wiki
      EnvironmentFile=/etc/wiki.env
      ExecStart=/opt/wiki/bin/python /srv/wiki/server.py 8002
      [Install]
      WantedBy=multi-user.target
services: [wiki]
