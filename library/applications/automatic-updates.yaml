# ```yaml
# settings:
#   automatic_updates_calendar: "Tue..Thu 03:00"
#   automatic_updates_excluded: ["postgresql-"]
#   automatic_updates_reboot: true
#   automatic_updates_reboot_time: "04:30"
# ```
#
# Without settings, the system's security updates are installed every morning, and the machine never reboots automatically. Updated services
# restart. `unattended-upgrade --dry-run -v` on the machine shows what would happen, and `/var/log/unattended-upgrades` what did.
#
# The application fails, or reports drift, if the machine has no package source for security updates. If your mirror renames the origin, set
# `automatic_updates_system`.
#
# The test does not reboot and sends no mail: it shows only that apt has these options.
#
# If unattended-upgrades already updates other sources, reboots or sends mail, and the settings would end that, the installation changes
# nothing and says so, until you set `automatic_updates_take_over`.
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
    run: |
      [ ! -e /etc/apt/apt.conf.d/52muster-updates ] || exit 0
      option() { apt-config dump --no-empty --format '%v%n' "Unattended-Upgrade::$1"; }
      lost=$(
        # The system's own origins are kept, except for its stable updates.
        [ $SCOPE = all ] || { option Origins-Pattern; option Allowed-Origins; } | grep -vxF "$ORIGINS" | awk -v scope=$SCOPE '
          !/Debian|Ubuntu|distro_id/ || /backports|proposed/ || (/-updates/ && scope == "security") { print "updates from " $0 }'
        [ $REBOOT = true ] || option Automatic-Reboot | sed -nE 's/^(true|yes|1)$/automatic reboots/p'
        [ -n "$ADDRESS" ] || option Mail | sed 's/^/mail to /'
      )
      [ -n "$lost" ] || exit 0
      echo "these would stop: $(echo "$lost" | paste -sd';' | sed 's/;/; /g'). Copy them into settings, or set automatic_updates_take_over"
      exit 1
  # This comes before the options, because they replace the origins that the system allows.
  - name: security-source
    place: before-files
    interval: 3600
    environment: {PATTERN: "${(automatic_updates_scope == 'all')?then('o=*', automatic_updates_system.security)}"}
    readOnly: true
    check: |
      set -f
      policy=$(LC_ALL=C apt-cache policy)
      printf '%s\n' "$policy" | sed -n 's/^ *release //p' | {
        IFS=,
        while read -r source; do
          for field in $PATTERN; do
            case ,$source, in *,$field,*) ;; *) continue 2;; esac
          done
          exit 0
        done
        echo "no package source matches $PATTERN, so no security update would be installed: add the source, or set automatic_updates_system"
        exit 1
      }
    # A new machine may not have downloaded its package lists yet. If that fails, the check says what is missing.
    run: apt-get -q update || true
files:
  - name: options
    path: /etc/apt/apt.conf.d/52muster-updates
    validate: [apt-config, -c, "%s", shell]
    content: |
      // Managed by Muster.
      APT::Periodic::Enable "1";
      // The timers decide when.
      APT::Periodic::Update-Package-Lists "always";
      APT::Periodic::Unattended-Upgrade "always";
      APT::Periodic::AutocleanInterval "${automatic_updates_clean_days}";
      #clear Unattended-Upgrade::Allowed-Origins;
      #clear Unattended-Upgrade::Origins-Pattern;
      Unattended-Upgrade::Origins-Pattern {
      <#assign system = automatic_updates_system>
      <#list [system.security] + (system.always![]) + (automatic_updates_scope == 'security')?then([], system.stable![])
        + automatic_updates_origins + (automatic_updates_scope == 'all')?then(['origin=*'], []) as pattern>
        "${pattern}";
      </#list>
      };
      Unattended-Upgrade::Package-Blacklist {
      <#list automatic_updates_excluded as pattern>
        "${pattern}";
      </#list>
      };
      Unattended-Upgrade::Automatic-Reboot "${automatic_updates_reboot?c}";
      Unattended-Upgrade::Automatic-Reboot-Time "${automatic_updates_reboot_time}";
      Unattended-Upgrade::Automatic-Reboot-WithUsers "${automatic_updates_reboot_with_users?c}";
      Unattended-Upgrade::Mail "${automatic_updates_mail}";
      Unattended-Upgrade::MailReport "${automatic_updates_mail_report}";
      Unattended-Upgrade::Remove-Unused-Dependencies "${automatic_updates_remove_unused?c}";
      Unattended-Upgrade::Remove-Unused-Kernel-Packages "${automatic_updates_remove_old_kernels?c}";
  - name: schedule
    path: /etc/systemd/system/apt-daily-upgrade.timer.d/muster.conf
    validate: [sh, -c, 'exec systemd-analyze calendar "$(sed -n "s/^OnCalendar=//p" "$1" | tail -n 1)"', sh, "%s"]
    content: |
      # Managed by Muster.
      [Timer]
      OnCalendar=
      OnCalendar=${automatic_updates_calendar}
      RandomizedDelaySec=${automatic_updates_random_delay}m
services: [apt-daily.timer, apt-daily-upgrade.timer]
