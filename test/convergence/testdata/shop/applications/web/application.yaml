defaults:
  domain: localhost
  port: 80
  workers: 1
  token: none
  cookie_key: none
  session_key: none
  upstream: {key: none}
services:
  - web
files:
  - path: /etc/web/web.conf
    source: web.conf
    mode: "600"
    notify: reload web
trees:
  - name: static
    path: /srv/static
