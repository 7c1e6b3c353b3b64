standIns: [el]
packages: [nginx, curl]
prepare: add curl
answers: curl -fsS localhost | grep -x 'default on web1'
steps:
  - run: cp /run/nginx.pid /root/pid
    drift: echo '# edited' >>/etc/nginx/nginx.conf
  - set: {nginx_extra_http: [nonsense;]}
    fails: unknown directive "nonsense"
  - set: {nginx_extra_http: [], nginx_sites: [{name: "a; include /etc/shadow"}]}
    fails: match
  - set: {nginx_key: no key, nginx_certificate: $CERTIFICATE}
    fails: certificate key
  - set:
      nginx_key: $KEY
      nginx_upstreams: {shop: ["127.0.0.1:8080 weight=2"]}
      nginx_sites:
        - {name: shop, port: 8080}
        - {name: docs, port: 8081, content: read me, allow: [127.0.0.2]}
        - {name: front, domains: [localhost], tls: true, hsts: 60, proxy: "http://shop", locations: [{path: = /old, redirect: /new}]}
    check: |
      curl -fsSL --cacert /root/certificate.pem localhost | grep -x 'shop on web1'
      curl -skI https://localhost/old | grep -ic 'location: .*/new\|max-age=60' | grep -x 2
      curl -fsS --interface 127.0.0.2 127.0.0.1:8081 | grep -x 'read me'
      curl -s 127.0.0.1:8081 | grep 403
      cmp /run/nginx.pid /root/pid
      test ! -e /var/www/default
  - run: systemd-run -u squatter systemd-socket-activate -l 8099 true; until ss -Htln | grep :8099; do sleep 0.1; done
    set: {nginx_extra_http: ["server { listen 8099; }"]}
    fails: undone
    check: grep -c 8099 /etc/nginx/nginx.conf | grep -x 0; curl -fsS localhost:8080 | grep -x 'shop on web1'
  - run: systemctl stop squatter
    set: {nginx_extra_http: []}
  - set: {nginx_sites: [{name: blog, domains: [localhost]}]}
    check: curl -fsS localhost | grep -x 'blog on web1'
  - run: echo mine >/var/www/blog/index.html
    set: {nginx_sites: [{name: news, domains: [localhost]}]}
    fails: would stop serving the files in /var/www/blog
    check: curl -fsS localhost | grep -x mine
  - set: {nginx_sites: [{name: news, domains: [localhost], root: /var/www/blog}]}
uninstalled: test ! -e /usr/sbin/nginx -a ! -e /etc/nginx/certificate.pem -a ! -e /var/www/shop
