# certificates_test.go covers nginx and HAProxy. Here, certbot listens on port 80, and the CA runs on the same machine.
packages: [certbot, pebble]
prepare: |
  add pebble ca-certificates
  cd /root
  cp /etc/hosts hosts || touch hosts
  echo '127.0.0.1 localhost mail.test imap.test' >>/etc/hosts
  openssl req -x509 -nodes -newkey ec -pkeyopt ec_paramgen_curve:P-256 -subj /CN=localhost -addext subjectAltName=DNS:localhost \
    -out /usr/local/share/ca-certificates/pebble.crt -keyout pebble.key
  update-ca-certificates
  echo '{"pebble": {"listenAddress": "127.0.0.1:14000", "httpPort": 80, "tlsPort": 443, "privateKey": "/root/pebble.key",
    "certificate": "/usr/local/share/ca-certificates/pebble.crt"}}' >pebble.json
  systemd-run -u test-ca -E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 pebble -config /root/pebble.json
  systemd-run -u test-mail -p 'ExecReload=cp /var/lib/muster-acme/mail.pem /root/loaded.pem' sleep infinity
answers: systemctl is-active muster-acme.timer; test ! -e /lib/systemd/system/certbot.timer
steps:
  - set:
      acme_server: https://localhost:14000/dir
      acme_email: old@example.org
      nginx_sites: [{name: leftover.test, acme: true}]
      acme_reload: [test-mail]
      acme_certificates: [{name: mail, domains: [mail.test]}]
    check: |
      openssl x509 -noout -in /root/loaded.pem -checkhost mail.test | grep 'does match'
      openssl pkey -noout -in /root/loaded.pem
      systemctl start muster-timer-acme.service
      grep '^renew_before_expiry = ' /var/lib/muster-certbot/renewal/muster-mail.conf
  # Neither a deleted file, nor another group or address, takes a new certificate.
  - drift: rm /var/lib/muster-acme/mail.pem /root/loaded.pem; systemctl restart muster-agent
    set: {acme_group: mail, acme_email: new@example.org}
    check: |
      cmp /var/lib/muster-acme/mail.pem /root/loaded.pem
      stat -c %G:%a /var/lib/muster-acme/mail.pem | grep -x mail:640
      test ! -e /var/lib/muster-certbot/archive/muster-mail/cert2.pem
      python3 -c 'from certbot.main import main; main()' show_account --config-dir /var/lib/muster-certbot \
        --server https://localhost:14000/dir | grep new@example.org
  - set: {acme_certificates: [{name: mail, domains: [mail.test, IMAP.test]}]}
    check: openssl x509 -noout -in /root/loaded.pem -checkhost imap.test | grep 'does match'
  - set: {acme_extra: [key-type = rsa]}
    check: openssl rsa -noout -in /root/loaded.pem
uninstalled: test -s /var/lib/muster-acme/mail.pem -a ! -e /etc/systemd/system/muster-acme.timer -a ! -e /usr/lib/python3/dist-packages/certbot/main.py
cleanup: systemctl stop test-ca test-mail; cp /root/hosts /etc/hosts
