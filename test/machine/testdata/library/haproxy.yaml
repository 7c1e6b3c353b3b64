standIns: [el]
packages: [haproxy, curl]
prepare: add curl
answers: curl -s localhost | grep 503 && curl -fsS localhost:8404/metrics | grep haproxy_process_uptime
steps:
  - drift: systemctl stop haproxy
  - run: systemctl show -p MainPID haproxy >/root/pid
    set: {haproxy_extra_global: [nonsense]}
    fails: unknown keyword 'nonsense'
  - set:
      haproxy_extra_global: []
      haproxy_backend_port: 8080
      haproxy_extra: [frontend web, " bind :::8080", " http-request return status 200 content-type text/plain string hello"]
      haproxy_backends: [{name: web 1, environment: Prod, address: "::1"}, {name: down, address: 127.0.0.1, port: 1}]
    check: |
      curl -fsS localhost | grep -x hello
      curl -fsS 'localhost:8404/stats;csv' | grep '^servers,down,.*,DOWN'
  - run: systemd-run -u squatter systemd-socket-activate -l 8099 true; until ss -Htln | grep :8099; do sleep 0.1; done
    set: {haproxy_port: 8099}
    fails: undone
    check: grep -c :8099 /etc/haproxy/haproxy.cfg | grep -x 0; curl -fsS localhost | grep -x hello
  - run: systemctl stop haproxy
    set: {haproxy_port: 80}
    check: curl -fsS localhost | grep -x hello && systemctl show -p MainPID haproxy >/root/pid
  - set: {haproxy_backends: []}
    fails: would lose its last backend
    check: curl -fsS localhost | grep -x hello
  - unset: haproxy_backends
    check: curl -s localhost | grep 503
  - set: {haproxy_backends: []}
  - set: {haproxy_backends: [{name: web1, address: 127.0.0.1}], haproxy_cookie: server, haproxy_key: $KEY, haproxy_certificate: $CERTIFICATE}
    check: |
      curl -fsSLi --cacert /root/certificate.pem localhost:80/a?b | grep -c '^location: https://localhost/a?b\|server=web1\|^hello' | grep -x 3
      systemctl show -p MainPID haproxy | cmp - /root/pid
uninstalled: test ! -e /usr/sbin/haproxy -a ! -e /etc/haproxy/certificate.pem
