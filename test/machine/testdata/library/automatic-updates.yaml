optIn: true
standIns: [ubuntu]
packages: [unattended-upgrades]
# Three installed packages get updates: from a source that calls itself the system's security archive, from its stable one, and from a vendor.
prepare: |
  remove unattended-upgrades
  offer() {
    mkdir -p /srv/$1/p/DEBIAN; cd /srv/$1
    for version in 1 2; do
      printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: test\nDescription: test\n' $1 $version >p/DEBIAN/control
      dpkg-deb -b p $version.deb
    done
    dpkg -i 1.deb
    { cat p/DEBIAN/control; printf 'Filename: ./2.deb\nSize: %s\nSHA256: %.64s\n' $(stat -c %s 2.deb) "$(sha256sum 2.deb)"; } >Packages
    printf 'Origin: %s\nLabel: %s\nCodename: %s\nSuite: %s\nDate: %s\nSHA256:\n %.64s %s Packages\n' $2 $3 $4 $5 "$(date -Ru)" "$(sha256sum Packages)" $(stat -c %s Packages) >Release
    echo "deb [trusted=yes] copy:/srv/$1 ./" >/etc/apt/sources.list.d/$1.list
  }
  release=$VERSION_CODENAME
  if [ $ID = ubuntu ]; then
    offer fix Ubuntu Ubuntu $release $release-security
    offer point Ubuntu Ubuntu $release $release-updates
  else
    offer fix Debian Debian-Security $release-security stable-security
    offer point Debian Debian $release stable
  fi
  offer vendor Vendor Vendor any any
  cat >/usr/local/bin/upgrades <<'END'
  #!/bin/sh
  unattended-upgrade --dry-run -v 2>&1 | sed -n 's/.*will be upgraded://p' | tr ' ' '\n' | grep -xE 'fix|point|vendor' | xargs
  END
  chmod +x /usr/local/bin/upgrades
  apt-get -q update
settings: {automatic_updates_calendar: "2099-01-01 03:00"}
answers: |
  test "$(upgrades)" = fix
  systemctl is-active apt-daily-upgrade.timer
  systemctl show -P NextElapseUSecRealtime apt-daily-upgrade.timer | grep 2099-01-01
steps:
  - drift: systemctl disable --now apt-daily-upgrade.timer
    check: systemctl is-active apt-daily-upgrade.timer
  - set: {automatic_updates_calendar: at teatime}
    fails: Failed to parse calendar
  - set: {automatic_updates_calendar: "2098-01-01", automatic_updates_reboot: true, automatic_updates_mail: root}
    check: |
      systemctl show -P NextElapseUSecRealtime apt-daily-upgrade.timer | grep 2098-01-01
      apt-config dump | grep 'Automatic-Reboot "true"'
      apt-config dump | grep '::Mail "root"'
  - set: {automatic_updates_reboot: false, automatic_updates_mail: "", automatic_updates_scope: stable, automatic_updates_origins: [origin=Vendor], automatic_updates_excluded: [fi]}
    check: test "$(upgrades)" = "point vendor"
  - run: systemctl start apt-daily-upgrade.service
    check: test "$(dpkg-query -Wf '${Version}' fix point vendor)" = 122
uninstalled: |
  test ! -e /usr/bin/unattended-upgrade -a ! -e /etc/apt/apt.conf.d/52muster-updates
  systemctl show -P TimersCalendar apt-daily-upgrade.timer | grep 06:00
