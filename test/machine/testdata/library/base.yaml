optIn: true
standIns: [ubuntu, el]
packages: [openssh-server, chrony, tree, ed]
conflicting: [systemd-timesyncd]
prepare: |
  remove chrony
  add openssh-server ed
  is_rhel || add systemd-timesyncd
  echo "127.0.1.1 $(hostname)" >>/etc/hosts # or sudo waits for DNS
  useradd -m intern
  echo work >/home/intern/notes
  new_key other
  new_key key
  allow_failed_logins
  printf 'StrictHostKeyChecking no\nBatchMode yes\n' >/etc/ssh/ssh_config.d/test.conf
  # A guest may not set the clock, so chrony runs with -x.
  for unit in chrony chronyd; do
    mkdir -p /etc/systemd/system/$unit.service.d
    printf '%s\n' '[Unit]' ConditionCapability= ConditionVirtualization= '[Service]' Type=simple ExecStart= 'ExecStart=!/usr/sbin/chronyd -n -x' \
      >/etc/systemd/system/$unit.service.d/test.conf
  done
settings:
  base_time_sync: false
  base_groups: [admins]
  base_admins:
    - {name: ops, groups: [admins], keys: [$SSHKEY]}
    - {name: read.only, sudo: none, uid: 4000, keys: [$SSHKEY]}
  base_removed_users: [intern]
  base_timezone: Europe/Brussels
  base_packages: [tree]
  base_removed_packages: [ed]
answers: |
  test "$(ssh -i /root/key ops@localhost sudo -n id -u)" = 0
  test "$(ssh -i /root/key read.only@localhost 'sudo -n true || id -u')" = 4000
  id -Gn ops | grep -w admins
  test -z "$(getent passwd intern)" -a -e /home/intern/notes -a -e /usr/bin/tree -a ! -e /bin/ed -a ! -e /usr/sbin/chronyd
  date +%Z | grep CE
steps:
  - drift: ": >/home/ops/.ssh/authorized_keys"
  - set: {base_sudo_rules: {broken: "this is no rule"}}
    fails: syntax error
  - set: {base_sudo_rules: {id: "read.only ALL=(root) NOPASSWD: /usr/bin/id"}}
    check: test "$(ssh -i /root/key read.only@localhost sudo -n id -u)" = 0
  - run: cat /root/other.pub >>/home/ops/.ssh/authorized_keys; ssh -i /root/other ops@localhost true
    set: {base_exclusive_keys: true}
    check: ssh -i /root/key ops@localhost true; ssh -i /root/other ops@localhost true 2>&1 | grep denied
  - set:
      base_passwords: {ops: "$6$test$rnT8UnIvMBn2IANap7HYxzu05AnQ/tmpfwbcyXA5eBDlKtxl9.Xw8kHphC9msuU1o8K.L1PdgsHMSD/KLddaP1"}
      base_admins: [{name: ops, sudo: password, keys: [$SSHKEY]}]
    check: |
      ssh -i /root/key ops@localhost sudo -n true 2>&1 | grep 'password is required'
      echo secret | ssh -i /root/key ops@localhost sudo -S true
      ssh -i /root/key read.only@localhost true 2>&1 | grep denied
  - set: {base_time_servers: [192.0.2.123], base_time_sync: true, base_sysctl: {net.ipv4.tcp_keepalive_time: 600}}
    check: chronyc -n sources | grep 192.0.2.123; test $(sysctl -n net.ipv4.tcp_keepalive_time) = 600
  - set: {base_admins: [{name: ops, keys: []}, {name: keyless}]}
    check: id keyless; ssh -i /root/key ops@localhost true 2>&1 | grep denied
  - set: {base_admins: [{name: ops, keys: [$SSHKEY]}], base_time_servers: [192.0.2.124]}
    check: chronyc -n sources | grep 192.0.2.124
uninstalled: |
  ssh -i /root/key ops@localhost true 2>&1 | grep denied
  id intern
  is_rhel || test -e /lib/systemd/systemd-timesyncd
  test -e /bin/ed -a ! -e /usr/bin/tree -a ! -e /usr/sbin/chronyd
  test -z "$(ls /etc/sudoers.d | grep base)"
