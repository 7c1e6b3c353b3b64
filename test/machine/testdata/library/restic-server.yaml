packages: [openssh-server]
# "as-client HOST COMMAND" sends an SFTP command as that host's user, with the key /root/key.
prepare: |
  add openssh-client
  new_key key
  cat >/usr/local/bin/as-client <<'END'
  user=$(stat -c %U "/srv/restic/$1@Prod/repository")
  echo "$2" | sftp -b - -P "${PORT:-2223}" -i /root/key -o StrictHostKeyChecking=no "$user@localhost" 2>&1
  END
  chmod +x /usr/local/bin/as-client
settings:
  restic_server_clients:
    - {name: db1, environment: Prod, publicKey: $SSHKEY}
    - [{name: db 2, environment: Prod, publicKey: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f}]
answers: |
  as-client db1 'put /etc/hostname /repository/data'
  cmp /etc/hostname /srv/restic/db1@Prod/repository/data
steps:
  # The client gets neither another repository, nor a shell, nor a tunnel.
  - run: |
      test "$(as-client db1 'ls -1 /../..' | grep -v '^sftp>')" = /../../repository
      as-client db%202 ls | grep 'Permission denied'
      login="ssh -n -p 2223 -i /root/key $(stat -c %U /srv/restic/db1@Prod/repository)@localhost"
      $login id 2>&1 | grep 'sftp connections only'
      $login -W localhost:2223 2>&1 | grep 'administratively prohibited'
  - drift: systemctl stop restic-server
  - run: systemctl stop ssh; as-client db1 ls; systemctl start ssh
  # The disk comes from a server with other user IDs.
  - drift: chown -R 4242 /srv/restic/db1@Prod/repository; systemctl restart muster-agent
  - run: stat -c %U /srv/restic/db1@Prod/repository >/root/user
    set: {restic_server_clients: []}
    check: sftp -b /dev/null -P 2223 -i /root/key "$(cat /root/user)@localhost" 2>&1 | grep 'Permission denied'
  - set: {restic_server_port: 2224, restic_server_clients: [{name: db1, environment: Prod, publicKey: $SSHKEY}]}
    check: PORT=2224 as-client db1 'get /repository/data /root/data'
uninstalled: test ! -e /etc/restic-server/key; cmp /etc/hostname /srv/restic/db1@Prod/repository/data
