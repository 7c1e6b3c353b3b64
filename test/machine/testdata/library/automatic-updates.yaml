optIn: true
packages: [unattended-upgrades]
# Three installed packages get updates: from a source that calls itself Debian's security archive, from its stable one, and from a vendor.
prepare: |
  source() {
    mkdir -p /srv/$1/p/DEBIAN; cd /srv/$1
    for version in 1 2; do
      printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: test\nDescription: test\n' $1 $version >p/DEBIAN/control
      dpkg-deb -b p $version.deb
    done
    dpkg -i 1.deb
    { cat p/DEBIAN/control; printf 'Filename: ./2.deb\nSize: %s\nSHA256: %.64s\n' $(stat -c %s 2.deb) "$(sha256sum 2.deb)"; } >Packages
    printf 'Origin: %s\nLabel: %s\nCodename: %s\nDate: %s\nSHA256:\n %.64s %s Packages\n' $2 $3 $4 "$(date -Ru)" "$(sha256sum Packages)" $(stat -c %s Packages) >Release
    echo "deb [trusted=yes] copy:/srv/$1 ./" >/etc/apt/sources.list.d/$1.list
  }
  source fix Debian Debian-Security bookworm-security
  source point Debian Debian bookworm
  source vendor Vendor Vendor any
  apt-get -q update
settings: {automatic_updates_calendar: "2099-01-01 03:00"}
answers: |
  unattended-upgrade --dry-run -v 2>&1 | grep 'will be upgraded: fix$'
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
    check: "unattended-upgrade --dry-run -v 2>&1 | grep 'will be upgraded: point vendor$'"
  - run: systemctl start apt-daily-upgrade.service
    check: test "$(dpkg-query -Wf '${Version}' fix point vendor)" = 122
uninstalled: |
  test ! -e /usr/bin/unattended-upgrade -a ! -e /etc/apt/apt.conf.d/52muster-updates
  systemctl show -P TimersCalendar apt-daily-upgrade.timer | grep 06:00
