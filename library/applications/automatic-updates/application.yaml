description: Installs security updates every day, with unattended-upgrades
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}

parameters:
  - key: automatic_updates_scope
    description: "which updates to install: `security` updates, also this release's `stable` updates, or updates from `all` sources"
    value: security
    schema: {enum: [security, stable, all]}
  - key: automatic_updates_origins
    description: additional sources, as patterns such as `origin=Docker` or `site=packages.example.org`; `apt-cache policy` shows the values
    value: []
    schema: {type: array, items: {type: string, pattern: '^[a-z]+=[^"\x00-\x1f]+$'}}
  - key: automatic_updates_excluded
    description: packages that are not updated, as regular expressions for the beginning of their names
    value: []
    schema: {type: array, items: {type: string, pattern: '^[^"\x00-\x20]+$'}}
  - key: automatic_updates_calendar
    description: when to update, as in systemd.time(7)
    value: "06:00"
    schema: {type: string, pattern: '^[\w*][\w *:,./~+-]*$'}
  - key: automatic_updates_random_delay
    description: maximum random delay in minutes, so that hosts don't all update at the same time
    value: 60
    schema: {type: integer, minimum: 0}
  - key: automatic_updates_reboot
    description: reboot if an update needs it
    value: false
    schema: {type: boolean}
  - key: automatic_updates_reboot_time
    description: time of that reboot, or `now`
    value: "02:00"
    schema: {type: string, pattern: '^(now|([01]\d|2[0-3]):[0-5]\d)$'}
  - key: automatic_updates_reboot_with_users
    description: also reboot while users are logged in
    value: false
    schema: {type: boolean}
  - key: automatic_updates_mail
    description: address for reports, which need a mail server on the machine; empty for none
    value: ""
    schema: {type: string, pattern: '^(\w[\w.+@,-]*)?$'}
  - key: automatic_updates_mail_report
    description: when to send one
    value: only-on-error
    schema: {enum: [always, on-change, only-on-error]}
  - key: automatic_updates_remove_unused
    description: remove all packages that nothing needs, as `apt autoremove` does
    value: false
    schema: {type: boolean}
  - key: automatic_updates_remove_old_kernels
    description: remove kernels that are no longer needed
    value: true
    schema: {type: boolean}
  - key: automatic_updates_clean_days
    description: days between removals of obsolete downloads; 0 for never
    value: 7
    schema: {type: integer, minimum: 0}
  - key: automatic_updates_take_over
    description: install even if hand-made options of unattended-upgrades are lost
    value: false
    schema: {type: boolean}
  - key: automatic_updates_system
    description: the system's own package sources, as patterns in the notation of `apt-cache policy`; set it if yours differ from the default
    value: >-
      ${[_facts.osCodename!'']?map(release -> {
        'debian': {'security': 'o=Debian,n=' + release + '-security,l=Debian-Security',
                   'stable': ['o=Debian,n=' + release + ',l=Debian', 'o=Debian,n=' + release + '-updates']},
        'ubuntu': {'security': 'o=Ubuntu,a=' + release + '-security',
                   'always': ['o=Ubuntu,a=' + release, 'o=UbuntuESMApps,a=' + release + '-apps-security',
                              'o=UbuntuESM,a=' + release + '-infra-security'],
                   'stable': ['o=Ubuntu,a=' + release + '-updates']}
      }[_facts.os]!{})?first}
    schema:
      type: object
      additionalProperties: false
      required: [security]
      properties:
        security: {type: string, pattern: '^[oanlc]=[\w .*/-]+(,[oanlc]=[\w .*/-]+)*$', description: 'the source of security updates, which must exist'}
        always: {type: array, items: &origin {type: string, pattern: '^[a-z]+=[^"\x00-\x1f]+$'}, description: other sources for every scope}
        stable: {type: array, items: *origin, description: the sources that the scope `stable` adds}

packages: [unattended-upgrades]

commands:
  - name: automatic-updates-in-use
    guard: true
    when: "${!automatic_updates_take_over}"
    environment:
      SCOPE: "${automatic_updates_scope}"
      ORIGINS: "${automatic_updates_origins?join('\\n')}"
      REBOOT: "${automatic_updates_reboot?c}"
      ADDRESS: "${automatic_updates_mail}"
    run: {source: scripts/in-use.sh}
  # This comes before the options, because they replace the origins that the system allows.
  - name: security-source
    place: before-files
    interval: 3600
    environment: {PATTERN: "${(automatic_updates_scope == 'all')?then('o=*', automatic_updates_system.security)}"}
    readOnly: true
    check: {source: scripts/check-security-source.sh}
    # A new machine may not have downloaded its package lists yet. If that fails, the check says what is missing.
    run: apt-get -q update || true

files:
  - name: options
    path: /etc/apt/apt.conf.d/52muster-updates
    validate: [apt-config, -c, "%s", shell]
    source: templates/apt.conf.ftl
  - name: schedule
    path: /etc/systemd/system/apt-daily-upgrade.timer.d/muster.conf
    validate: [sh, -c, 'exec systemd-analyze calendar "$(sed -n "s/^OnCalendar=//p" "$1" | tail -n 1)"', sh, "%s"]
    source: templates/timer.conf.ftl

services: [apt-daily.timer, apt-daily-upgrade.timer]
