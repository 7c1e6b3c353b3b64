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
    schema: &users
      type: array
      items:
        type: [string, object]
        pattern: '^[\w.*?@:/-]+$'
        required: [user, hosts]
        additionalProperties: false
        properties:
          user: {type: string, pattern: '^[\w.*?-]+$', description: name or pattern}
          hosts:
            description: from where the user connects
            type: array
            items: &hosts
              anyOf:
                - &host
                  type: [string, object]
                  pattern: &host-pattern '^[0-9a-fA-F:./]+$'
                  required: [address]
                  properties: {address: {type: string, pattern: *host-pattern}}
                - {type: array, items: *host}
  - key: ssh_hardening_allow_groups
    description: only members of these groups may log in; empty for all
    value: []
    schema: {type: array, items: {type: string, pattern: '^[\w.*?-]+$'}}
  - key: ssh_hardening_deny_users
    description: users who may not log in
    value: []
    schema: *users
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
          hosts: {type: array, items: *hosts, description: limits the match to connections from these addresses}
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
      - {source: scripts/validate-options.sh}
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
        - {source: scripts/answers.sh}
      undo:
        - /usr/bin/env
        - "UNIT=${ssh_hardening_system.service}"
        - "DIRECTORY=${ssh_hardening_system.directory}"
        - sh
        - -ec
        # If systemd owns the ports, sshd would exit at a reload because it cannot open them. The socket is restarted instead.
        - {source: scripts/reload.sh}
    source: templates/sshd.conf.ftl

# Where a socket starts sshd, the service stays disabled. Enabling it adds an alias, and systemd can then lose track of the running sshd.
services:
  - name: "${ssh_hardening_system.service}"
    running: true
    enabled: null
    # sshd and fail2ban would take a connection every 30 seconds for an attack.
    health: {source: templates/health.sh.ftl}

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
    run: {source: scripts/in-use.sh}
  # The next two commands only check. The files notify them before the reload, so a refused configuration is never in force.
  - name: ssh-options-count
    place: after-services
    environment: &system {UNIT: "${ssh_hardening_system.service}", DIRECTORY: "${ssh_hardening_system.directory}"}
    check: {source: scripts/options-count.sh}
    run: {source: scripts/options-count.sh}
  - name: ssh-login-remains
    when: "${ssh_hardening_require_login}"
    place: after-services
    environment: *system
    check: {source: scripts/login-remains.sh}
    run: {source: scripts/login-remains.sh}
  - name: ssh-starts-at-boot
    place: after-services
    environment: *system
    readOnly: true
    check: systemctl -q is-enabled "$UNIT.socket" 2>/dev/null || systemctl is-enabled "$UNIT"
    run: systemctl enable "$UNIT"
  - name: ssh-reload
    place: after-services
    environment: *system
    check: {source: scripts/check-reload.sh}
    run: {source: scripts/reload.sh}
