# ```yaml
# settings:
#   ssh_hardening_permit_root_login: "no"
#   ssh_hardening_allow_groups: [admins, upload]
#   ssh_hardening_matches:
#     - {criteria: Group upload, options: {ForceCommand: internal-sftp, DisableForwarding: true}}
# ```
#
# Without settings, only keys log in. Install [base](base.md) first, so that there are some. The options go into
# `/etc/ssh/sshd_config.d/00-muster.conf`; the rest of the configuration stays. Open sessions continue.
#
# Where systemd listens for sshd, as on Ubuntu 24.04, `ssh.socket` stays in use. If you set ports or addresses, they replace the socket's own.
#
# A change is [undone](../applications.md#risky-changes) in these cases:
#
# * Local accounts have a password or a key, but none of them could log in afterwards. The check does not know `Match` blocks for
#   addresses, accounts in a directory service, or whether you still have the private key.
# * An earlier line of the configuration overrides one of these options, or `sshd_config` does not include the file.
# * sshd does not answer on its addresses afterwards.
#
# To move the port behind a [firewall](firewall.md), set `ssh_hardening_ports` to the old and the new port first, and then to the new one.
# Uninstalling removes the server only if this application had installed it.
#
# If accounts can log in only with a password, or the settings would turn off an option of sshd or lift one of its restrictions, the first
# installation changes nothing and names them, until you set `ssh_hardening_take_over`.
description: An OpenSSH server that accepts only keys, and refuses changes that would lock everyone out
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}
  - {type: rhel, version: "9"}
parameters:
  - key: ssh_hardening_ports
    description: ports, besides those that `sshd_config` states; 22 if there are none
    value: []
    schema: {type: array, uniqueItems: true, items: {type: integer, minimum: 1, maximum: 65535}}
  - key: ssh_hardening_listen_addresses
    description: addresses to listen on; empty for all
    value: []
    schema: {type: array, items: {type: string, pattern: '^[0-9a-fA-F:.]+$'}}
  - key: ssh_hardening_permit_root_login
    description: how root may log in
    value: prohibit-password
    schema: {enum: ["no", prohibit-password, forced-commands-only, "yes"]}
  - key: ssh_hardening_password_authentication
    description: accept passwords
    value: false
    schema: {type: boolean}
  - key: ssh_hardening_allow_users
    description: only these users may log in, as patterns such as `ops` or `ops@192.0.2.0/24`; empty for all
    value: []
    schema: {type: array, items: {type: string, pattern: '^[\w.*?@:/-]+$'}}
  - key: ssh_hardening_allow_groups
    description: only members of these groups may log in; empty for all
    value: []
    schema: {type: array, items: {type: string, pattern: '^[\w.*?-]+$'}}
  - key: ssh_hardening_deny_users
    description: users who may not log in
    value: []
    schema: {type: array, items: {type: string, pattern: '^[\w.*?@:/-]+$'}}
  - key: ssh_hardening_deny_groups
    description: groups whose members may not log in
    value: []
    schema: {type: array, items: {type: string, pattern: '^[\w.*?-]+$'}}
  - key: ssh_hardening_max_auth_tries
    description: attempts in one connection; each key that a client offers counts
    value: 6
    schema: {type: integer, minimum: 2}
  - key: ssh_hardening_login_grace_time
    description: seconds to log in
    value: 30
    schema: {type: integer, minimum: 5}
  - key: ssh_hardening_client_alive_interval
    description: seconds between probes of a silent client, which is disconnected after three without a response; 0 for none
    value: 300
    schema: {type: integer, minimum: 0}
  - key: ssh_hardening_tcp_forwarding
    description: which ports and sockets clients may forward; a jump host needs `local`
    value: local
    schema: {enum: ["no", local, remote, "yes"]}
  - key: ssh_hardening_agent_forwarding
    description: let clients forward their SSH agent
    value: false
    schema: {type: boolean}
  - key: ssh_hardening_x11_forwarding
    description: let clients forward X11
    value: false
    schema: {type: boolean}
  - key: ssh_hardening_ciphers
    description: ciphers; empty for OpenSSH's defaults
    value: []
    schema: {type: array, items: {type: string, pattern: '^\w[\w@.-]+$'}}
  - key: ssh_hardening_kex_algorithms
    description: methods of key exchange; empty for OpenSSH's defaults
    value: []
    schema: {type: array, items: {type: string, pattern: '^\w[\w@.-]+$'}}
  - key: ssh_hardening_macs
    description: message authentication codes; empty for OpenSSH's defaults, which include SHA-1
    value: [hmac-sha2-256-etm@openssh.com, hmac-sha2-512-etm@openssh.com, umac-128-etm@openssh.com, hmac-sha2-256, hmac-sha2-512]
    schema: {type: array, items: {type: string, pattern: '^\w[\w@.-]+$'}}
  - key: ssh_hardening_banner
    description: text that clients see before they log in
    value: ""
    schema: {type: string, multiline: true}
  - key: ssh_hardening_options
    description: 'additional sshd_config(5) keywords, which override the settings above, such as `{MaxSessions: 4}`'
    value: {}
    schema:
      type: object
      propertyNames: {pattern: '^[A-Za-z0-9]+$', not: {pattern: '^(?i:match|include)$'}}
      additionalProperties: {type: [string, integer, boolean], pattern: '^[^\x00-\x1f]+$'}
  - key: ssh_hardening_matches
    description: options for some connections only
    value: []
    schema:
      type: array
      items:
        type: object
        additionalProperties: false
        required: [criteria, options]
        properties:
          criteria: {type: string, pattern: '^[^\x00-\x1f]+$', description: "what follows `Match`, such as `User backup Address 192.0.2.0/24`"}
          options:
            type: object
            description: keywords and their values
            propertyNames: {pattern: '^[A-Za-z0-9]+$'}
            additionalProperties: {type: [string, integer, boolean], pattern: '^[^\x00-\x1f]+$'}
  - key: ssh_hardening_require_login
    description: refuse a configuration with which no local account can log in; turn it off if yours are in a directory service
    value: true
    schema: {type: boolean}
  - key: ssh_hardening_take_over
    description: install even if some accounts can no longer log in
    value: false
    schema: {type: boolean}
  - key: ssh_hardening_system
    description: values that differ between systems; set it if yours differs from the default
    value: >-
      ${{
        'debian': {'service': 'ssh', 'client': 'openssh-client', 'directory': '/run/sshd'},
        'redhat': {'service': 'sshd', 'client': 'openssh-clients', 'directory': '/usr/share/empty.sshd'}
      }[_facts.osFamily]!{}}
    schema:
      type: object
      additionalProperties: false
      required: [service, client, directory]
      properties:
        service: {type: string, pattern: '^[\w-]+$', description: the name of sshd's service}
        client: {type: string, description: the package with `ssh-keyscan`}
        directory: {type: string, pattern: '^/[\w./-]+$', description: the empty directory that sshd needs for privilege separation}
packages:
  - "${ssh_hardening_system.client}"
  - openssh-server
  - {name: policycoreutils-python-utils, when: &selinux "${(_facts.selinux!'disabled') != 'disabled' && ssh_hardening_ports?filter(port -> port != 22)?has_content}"}
selinux:
  - {name: port, each: "${ssh_hardening_ports?filter(port -> port != 22)}", when: *selinux, port: "${item}", type: ssh_port_t}
files:
  - name: banner
    when: "${ssh_hardening_banner != ''}"
    path: /etc/ssh/banner
    notify: &check-and-reload [run ssh-options-count, run ssh-login-remains, run ssh-reload]
    content: |
      ${ssh_hardening_banner?remove_ending('\n')}
  - name: options
    path: /etc/ssh/sshd_config.d/00-muster.conf
    notify: *check-and-reload
    # Even a test needs the directory, which may be missing while the service is stopped, and host keys, which RHEL creates at the first start.
    validate:
      - sh
      - -ec
      - |
        ls /etc/ssh/ssh_host_*_key >/dev/null 2>&1 || systemctl start "$2"
        mkdir -p "$3"
        exec sshd -t -f "$1"
      - sh
      - "%s"
      - "${ssh_hardening_system.service}"
      - "${ssh_hardening_system.directory}"
    risky:
      timeout: 30
      check:
        - /usr/bin/env
        - "UNIT=${ssh_hardening_system.service}"
        - sh
        - -ec
        - |
          set -f
          if systemctl -q is-active "$UNIT.socket"; then
            listeners=$(systemctl show -p Listen --value "$UNIT.socket" | awk '/:[0-9]+ / { print $1 }')
          else
            systemctl is-active "$UNIT"
            listeners=$(sshd -T | awk '$1 == "listenaddress" { print $2 }')
          fi
          [ -n "$listeners" ]
          for listener in $listeners; do
            addresses=$(echo "$listener" | sed 's/:[0-9]*$//; s/^\[::\]$/127.0.0.1 ::1/' | tr -d '[]')
            ssh-keyscan -T 3 -t ed25519 -p "$(echo "$listener" | sed 's/.*://')" $addresses 2>&1 | grep -q SSH-
          done
      undo:
        - /usr/bin/env
        - "UNIT=${ssh_hardening_system.service}"
        - "DIRECTORY=${ssh_hardening_system.directory}"
        - sh
        - -ec
        # If systemd owns the ports, sshd would exit at a reload because it cannot open them. The socket is restarted instead.
        - &reload |
          ports=/etc/systemd/system/$UNIT.socket.d/zz-muster.conf
          rm -f $ports
          command -v sshd >/dev/null || exit 0 # uninstalled
          systemctl reset-failed $UNIT $UNIT.socket 2>/dev/null || true
          if systemctl -q is-active $UNIT.socket || systemctl -q is-enabled $UNIT.socket 2>/dev/null; then
            if grep -qsiE '^(Port|ListenAddress) ' /etc/ssh/sshd_config.d/00-muster.conf; then
              mkdir -p $DIRECTORY $(dirname $ports)
              config=$(sshd -T)
              printf '%s\n' '# Managed by Muster.' '[Socket]' FreeBind=yes BindIPv6Only=ipv6-only ListenStream= \
                "$(echo "$config" | sed -n 's/^listenaddress /ListenStream=/p')" >$ports
            fi
            systemctl daemon-reload
            systemctl stop $UNIT.socket $UNIT
            systemctl start $UNIT.socket
          elif systemctl -q is-enabled $UNIT; then
            systemctl reload-or-restart $UNIT
          else
            systemctl try-reload-or-restart $UNIT
          fi
    content: |
      # Managed by Muster. The first value of a keyword counts.
      <#macro option keyword value><#if value?is_boolean>${keyword} ${value?then('yes', 'no')}
      <#elseif value?has_content>${keyword} ${value}
      </#if></#macro>
      <#list ssh_hardening_options as keyword, value><@option keyword value/></#list>
      <#list ssh_hardening_ports as port><@option 'Port' port/></#list>
      <#list ssh_hardening_listen_addresses as address><@option 'ListenAddress' address/></#list>
      <@option 'PermitRootLogin' ssh_hardening_permit_root_login/>
      <@option 'PasswordAuthentication' ssh_hardening_password_authentication/>
      <@option 'AllowUsers' ssh_hardening_allow_users?join(' ')/>
      <@option 'AllowGroups' ssh_hardening_allow_groups?join(' ')/>
      <@option 'DenyUsers' ssh_hardening_deny_users?join(' ')/>
      <@option 'DenyGroups' ssh_hardening_deny_groups?join(' ')/>
      <@option 'MaxAuthTries' ssh_hardening_max_auth_tries/>
      <@option 'LoginGraceTime' ssh_hardening_login_grace_time/>
      <@option 'ClientAliveInterval' ssh_hardening_client_alive_interval/>
      <@option 'AllowTcpForwarding' ssh_hardening_tcp_forwarding/>
      <@option 'AllowStreamLocalForwarding' ssh_hardening_tcp_forwarding/>
      <@option 'AllowAgentForwarding' ssh_hardening_agent_forwarding/>
      <@option 'X11Forwarding' ssh_hardening_x11_forwarding/>
      <@option 'Ciphers' ssh_hardening_ciphers?join(',')/>
      <@option 'KexAlgorithms' ssh_hardening_kex_algorithms?join(',')/>
      <@option 'MACs' ssh_hardening_macs?join(',')/>
      <@option 'Banner' ssh_hardening_banner?has_content?then('/etc/ssh/banner', '')/>
      KbdInteractiveAuthentication no
      PermitEmptyPasswords no
      HostbasedAuthentication no
      PermitUserEnvironment no
      PermitTunnel no
      GatewayPorts no
      StrictModes yes
      LogLevel VERBOSE
      <#list ssh_hardening_matches as match>
      Match ${match.criteria}
      <#list match.options as keyword, value><@option keyword value/></#list>
      </#list>
# Where a socket starts sshd, the service stays disabled. Enabling it adds an alias, and systemd can then lose track of the running sshd.
services:
  - name: "${ssh_hardening_system.service}"
    running: true
    enabled: null
    # sshd and fail2ban would take a connection every 30 seconds for an attack.
    health: |
      if systemctl -q is-active "${ssh_hardening_system.service}.socket"; then exit 0; fi
      config=$(sshd -T)
      for port in $(echo "$config" | sed -n 's/^listenaddress .*://p'); do
        grep -qsE ":$(printf %04X "$port") [0:]+ 0A " /proc/net/tcp /proc/net/tcp6 || { echo "sshd does not listen on port $port"; exit 1; }
      done
commands:
  - name: ssh-hardening-in-use
    guard: true
    when: "${!ssh_hardening_take_over}"
    environment:
      PASSWORDS: "${ssh_hardening_password_authentication?c}"
      ROOT: "${ssh_hardening_permit_root_login}"
      FORWARDING: "${ssh_hardening_tcp_forwarding}"
      OPTIONS: "${ssh_hardening_options?keys?join(' ')?lower_case}"
      GET_KEYS: "${(base_admins![])?filter(admin -> admin.keys?has_content)?map(admin -> admin.name)?join(' ')}"
    run: |
      [ ! -e /etc/ssh/sshd_config.d/00-muster.conf ] || exit 0
      config=$({ sshd -G || sshd -T; } 2>/dev/null) || exit 0 # it isn't installed, or has never run
      set -f
      value() { printf '%s\n' "$config" | sed -n "s/^$1 //p"; }
      lost=
      for keyword in kbdinteractiveauthentication hostbasedauthentication gatewayports permittunnel permituserenvironment; do
        case $keyword.$(value $keyword).$(value authenticationmethods) in *.no.*|kbd*.any) continue;; esac
        case " $OPTIONS " in *" $keyword "*) ;; *) lost="$lost the option $keyword,";; esac
      done
      # The settings take precedence over the existing configuration, even where that is stricter.
      restricts() { case " $OPTIONS " in *" $1 "*) ;; *) lost="$lost the restriction $1 $(value $1),";; esac; }
      case $(value permitrootlogin).$ROOT in no.no|forced*.no|forced*.forced*) ;; no.*|forced*) restricts permitrootlogin;; esac
      case $(value allowtcpforwarding).$FORWARDING in *.no) ;; no.*) restricts allowtcpforwarding;; esac
      case $PASSWORDS.$(value authenticationmethods) in false.*password*) lost="$lost the password in authenticationmethods,";; esac
      if [ $PASSWORDS = false ] && [ "$(value passwordauthentication)$(value kbdinteractiveauthentication)" != nono ] &&
        [ "$(value authorizedkeyscommand) $(value trustedusercakeys)" = "none none" ]; then
        while IFS=: read -r user _ uid _ _ home shell; do
          case $shell in */nologin|*/false|*/sync) continue;; esac
          case $(getent shadow "$user" | cut -d: -f2) in \$*) ;; *) continue;; esac
          [ "$uid" != 0 ] || [ "$(value permitrootlogin)" = yes ] || continue
          case " $GET_KEYS " in *" $user "*) continue;; esac
          for file in $(value authorizedkeysfile | sed "s|%h|$home|g; s|%u|$user|g; s|%U|$uid|g"); do
            case $file in /*) ;; *) file=$home/$file;; esac
            if [ -f "$file" ] && grep -qE '^[^#]*(ssh|ecdsa)-[^ ]+ AAAA' "$file"; then continue 2; fi
          done
          lost="$lost the login of $user,"
        done </etc/passwd
      fi
      [ -n "$lost" ] || exit 0
      echo "these would stop working:${lost%,}. Add keys or settings, or set ssh_hardening_take_over"
      exit 1
  # The next two commands only check. The files notify them before the reload, so a refused configuration is never in force.
  - name: ssh-options-count
    place: after-services
    environment: &system {UNIT: "${ssh_hardening_system.service}", DIRECTORY: "${ssh_hardening_system.directory}"}
    check: &count |
      file=/etc/ssh/sshd_config.d/00-muster.conf
      [ -e $file ] || exit 0 # uninstalled
      mkdir -p "$DIRECTORY"
      effective=$(sshd -T)
      own=$(sshd -T -f $file)
      ignored=$(printf '%s\n' "$own" | grep -iE "^($(awk '/^Match / { exit } /^[A-Za-z]/ { print $1 }' $file | paste -sd'|')) " |
        grep -v '^listenaddress ' | grep -vxF "$effective") || exit 0
      echo "sshd ignores options: $ignored"
      echo 'begin /etc/ssh/sshd_config with the line: Include /etc/ssh/sshd_config.d/*.conf'
      exit 1
    run: *count
  - name: ssh-login-remains
    when: "${ssh_hardening_require_login}"
    place: after-services
    environment: *system
    check: &remains |
      [ -e /etc/ssh/sshd_config.d/00-muster.conf ] || exit 0 # uninstalled
      mkdir -p "$DIRECTORY"
      set -f
      value() { printf '%s\n' "$config" | sed -n "s/^$1 //p"; }
      # listed KEYWORD NAME...: a pattern of the keyword matches a name.
      listed() {
        patterns=$(value "$1"); shift
        for pattern in $patterns; do
          for name; do case $name in ${pattern%%@*}) return 0;; esac; done
        done
        return 1
      }
      has_key() {
        [ "$(value authorizedkeyscommand) $(value trustedusercakeys)" = "none none" ] || return 0
        for file in $(value authorizedkeysfile | sed "s|%h|$home|g; s|%u|$user|g; s|%U|$uid|g"); do
          case $file in /*) ;; *) file=$home/$file;; esac
          [ -f "$file" ] && grep -qE '^[^#]*(ssh|ecdsa)-[^ ]+ AAAA' "$file" && return 0
        done
        return 1
      }
      locked=
      while IFS=: read -r user _ uid _ _ home shell; do
        case $shell in */nologin|*/false|*/sync) continue;; esac
        config=$(sshd -T -C "user=$user,host=client,addr=192.0.2.1")
        key=no password=no
        if has_key; then key=yes; fi
        case $(getent shadow "$user" | cut -d: -f2) in \$*) password=yes;; esac
        [ $key$password != nono ] || continue
        locked="$locked $user"
        [ "$(value pubkeyauthentication)" = yes ] || key=no
        [ "$(value passwordauthentication)$(value kbdinteractiveauthentication)" != nono ] || password=no
        [ "$uid" != 0 ] || case $(value permitrootlogin) in yes) ;; *-password) password=no;; *) continue;; esac
        [ $key$password != nono ] || continue
        if listed denyusers "$user" || listed denygroups $(id -Gn "$user"); then continue; fi
        [ -z "$(value allowusers)" ] || listed allowusers "$user" || continue
        [ -z "$(value allowgroups)" ] || listed allowgroups $(id -Gn "$user") || continue
        exit 0
      done < /etc/passwd
      [ -n "$locked" ] || exit 0
      echo "nobody could log in with SSH (tried:$locked): add a key for a user who is allowed, or set ssh_hardening_require_login to false"
      exit 1
    run: *remains
  - name: ssh-starts-at-boot
    place: after-services
    environment: *system
    readOnly: true
    check: systemctl -q is-enabled "$UNIT.socket" 2>/dev/null || systemctl is-enabled "$UNIT"
    run: systemctl enable "$UNIT"
  - name: ssh-reload
    place: after-services
    environment: *system
    check: |
      systemctl -q is-enabled "$UNIT.socket" 2>/dev/null || exit 0
      grep -qsiE '^(Port|ListenAddress) ' /etc/ssh/sshd_config.d/00-muster.conf || exit 0
      mkdir -p "$DIRECTORY"
      wanted=$(sshd -T | sed -n 's/^listenaddress //p' | sort)
      found=$(sed -n 's/^ListenStream=\(.\)/\1/p' "/etc/systemd/system/$UNIT.socket.d/zz-muster.conf" | sort)
      [ "$found" = "$wanted" ] || { echo "$UNIT.socket is not configured to listen on" $wanted; exit 1; }
    run: *reload
