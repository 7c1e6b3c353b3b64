packages: [restic, openssh-server, ca-certificates]
# The machine's own sshd is the SFTP server.
prepare: |
  add openssh-server
  allow_failed_logins
  useradd -m vault
  cp /etc/ssh/ssh_host_ed25519_key.pub /root/key.pub
  mkdir '/srv/my files'
  echo kept >'/srv/my files/a'
  echo skipped >'/srv/my files/a.tmp'
settings:
  restic_password: it's a $(secret)
  restic_storage: sftp:vault@localhost:backups
  restic_host_keys: [$SSHKEY]
  restic_calendar: yearly
  restic_jobs:
    - {name: files, paths: [/srv/my files], exclude: ["*.tmp"]}
    - {name: dump, user: nobody, command: 'whoami; printenv RESTIC_PASSWORD || true; if [ -e /srv/broken ]; then echo half; false | cat; fi'}
answers: |
  mkdir -p /home/vault/.ssh
  ssh-keygen -yf /etc/muster-restic/key >/home/vault/.ssh/authorized_keys
  touch -d '-3 minutes' /etc/muster-restic
  systemctl start muster-timer-restic.service || { journalctl -n 20 -u muster-timer-restic; exit 1; }
  test "$(muster-restic ls --tag files latest | grep /a)" = '/srv/my files/a'
  test "$(muster-restic dump --tag dump latest /dump)" = nobody
  test -z "$(muster-restic run-due)"
steps:
  # A dump that breaks off doesn't replace the last good one.
  - drift: |
      touch /srv/broken
      if muster-restic run; then exit 1; fi
      muster-restic status | grep 'the backup dump failed'
      test "$(muster-restic dump --tag dump latest /dump)" = nobody
      rm /srv/broken
      systemctl restart muster-agent
    check: muster-restic status; test "$(ls /home/vault/backups/web1@*/snapshots | wc -l)" = 5
  # An overdue backup is reported, and the timer makes up for it.
  - run: |
      touch -d '-3 years' /etc/muster-restic/key
      touch -d '-2 years' /var/lib/muster-restic/*/files.success
      muster-restic status | grep 'the backup files is overdue'
      muster-restic run-due
    check: muster-restic status; test "$(ls /home/vault/backups/web1@*/snapshots | wc -l)" = 6
  - set: {restic_password: another}
    fails: wrong password
  - set: {restic_password: it's a $(secret), restic_calendar: sometimes}
    fails: restic_calendar is invalid
  # Retention deletes a job's old snapshots, but no snapshots of a removed job.
  - run: for job in files dump; do muster-restic backup --tag $job --time '2020-01-01 12:00:00' /etc/hostname; done
    set:
      restic_calendar: yearly
      restic_keep_daily: 0
      restic_keep_weekly: 0
      restic_keep_monthly: 0
      restic_jobs: [{name: files, paths: [/srv/my files, /srv/later]}]
    check: muster-restic run 2>&1 | grep 'files failed'; muster-restic snapshots --tag files | grep 2020-01-01
  - run: mkdir /srv/later; muster-restic run
    check: test "$(muster-restic snapshots | awk '/2020-01-01/ { print $5 }')" = dump
  # A repository that has disappeared isn't silently replaced.
  - run: |
      mv /home/vault/backups /home/vault/lost
      muster-restic run 2>&1 | grep 'cannot open the repository'
      test ! -e /home/vault/backups
      muster-restic adopt
    check: muster-restic run
uninstalled: test ! -e /usr/bin/restic -a ! -e /etc/muster-restic/repository.conf; ls /home/vault/backups/web1@*/snapshots/*
