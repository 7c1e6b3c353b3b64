optIn: true
standIns: [ubuntu, el]
packages: [openssh-server, sshpass]
prepare: |
  add openssh-server sshpass
  allow_failed_logins
  echo 'PasswordAuthentication yes' >/etc/ssh/sshd_config.d/50-cloud-init.conf
  new_key key
  for user in ops guest; do
    id $user || useradd -m $user
    echo $user:secret | chpasswd
    install -d -o $user /home/$user/.ssh
    install -o $user -m 600 /root/key.pub /home/$user/.ssh/authorized_keys
  done
  echo 'StrictHostKeyChecking no' >/etc/ssh/ssh_config.d/test.conf
  sshpass -p secret ssh ops@localhost true
  systemd-run --unit open-session ssh -i /root/key ops@localhost 'touch connected; sleep infinity'
  timeout 60 sh -c 'until test -e /home/ops/connected; do sleep 0.1; done'
answers: |
  ssh -i /root/key ops@localhost true
  sshpass -p secret ssh ops@localhost true 2>&1 | grep -F 'denied (publickey)'
  ssh -i /root/key -c aes128-ctr -m hmac-sha1 ops@localhost true 2>&1 | grep 'no matching MAC'
  systemctl is-active open-session
steps:
  - drift: echo 'PasswordAuthentication yes' >/etc/ssh/sshd_config.d/00-muster.conf; systemctl restart $SSHD
  - set: {ssh_hardening_options: {Nonsense: 1}}
    fails: Bad configuration option
  - set: {ssh_hardening_options: {MaxSessions: 4}, ssh_hardening_allow_users: [nobody-has-this-name]}
    fails: nobody could log in
  - set: {ssh_hardening_allow_users: [{user: ops, hosts: []}]}
    fails: nobody could log in
  - set: {ssh_hardening_allow_users: [{user: ops, hosts: [{address: 127.0.0.2}, 127.0.0.3]}, {user: guest, hosts: []}]}
    check: |
      ssh -4 -b 127.0.0.2 -i /root/key ops@localhost true
      ssh -4 -b 127.0.0.4 -i /root/key ops@localhost true 2>&1 | grep denied
      ssh -i /root/key guest@localhost true 2>&1 | grep denied
  - set: {ssh_hardening_allow_users: [ops], ssh_hardening_banner: Authorized use only}
    check: |
      ssh -i /root/key ops@localhost true 2>&1 | grep 'Authorized use only'
      ssh -i /root/key guest@localhost true 2>&1 | grep denied
      sshd -T | grep -x 'maxsessions 4'
  - run: mv /home/ops/.ssh /home/ops/away # only the password is left
    set: {ssh_hardening_login_grace_time: 40}
    fails: nobody could log in
    check: "true"
  - run: mv /home/ops/away /home/ops/.ssh; sed -i '1i X11Forwarding yes' /etc/ssh/sshd_config
    set: {ssh_hardening_login_grace_time: 50}
    fails: sshd ignores options
  - run: sed -i 1d /etc/ssh/sshd_config
    set: {ssh_hardening_matches: [{criteria: User ops, options: {PasswordAuthentication: true}}], ssh_hardening_ports: [2222]}
    check: sshpass -p secret ssh -p 2222 ops@localhost true; ssh ops@localhost true 2>&1 | grep refused
  - set: {ssh_hardening_listen_addresses: [192.0.2.99]} # the machine lacks it, so sshd cannot be reached
    fails: undone
  - set: {ssh_hardening_listen_addresses: [127.0.0.1]}
uninstalled: |
  test ! -e /etc/ssh/sshd_config.d/00-muster.conf
  sshpass -p secret ssh guest@localhost true
cleanup: systemctl stop open-session
