description: Administrators with SSH keys and sudo, removed accounts, time zone, time synchronization and packages
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}
  - {type: rhel, version: "9"}

parameters:
  - key: base_admins
    description: people who may log in
    value: []
    schema:
      type: array
      items:
        type: object
        additionalProperties: false
        required: [name]
        properties:
          name: {type: string, pattern: '^[a-z_][a-z0-9_.-]{0,31}$', description: login name}
          keys: {type: array, items: {type: string}, default: [], description: "public SSH keys, as lines of `authorized_keys`"}
          sudo:
            enum: [nopasswd, password, none]
            default: nopasswd
            description: whether the user may run everything as root without a password, with the user's password, or not through this rule
          full_name: {type: string, description: for people}
          shell: {type: string, pattern: '^/[\w./-]+$', default: /bin/bash, description: login shell}
          groups: {type: array, items: {type: string}, description: "all additional groups, so `[]` means none; by default, they are left unchanged"}
          uid: {type: integer, minimum: 1, description: number of the account; the machine chooses one by default}
  - key: base_passwords
    description: hashes of passwords by login name, as `openssl passwd -6` prints them; a new account without one has no password
    value: {}
    schema: {type: object, additionalProperties: {type: string, secret: true, pattern: '^(\$[\w$./=,+-]+|!)$'}}
  - key: base_exclusive_keys
    description: remove all other keys of the administrators who have `keys`
    value: false
    schema: {type: boolean}
  - key: base_groups
    description: groups to create
    value: []
    schema: {type: array, items: {type: string, pattern: '^[a-z_][a-z0-9_.-]{0,31}$'}}
  - key: base_sudo_rules
    description: 'additional sudoers(5) rules by name, such as `{deploy: "deploy ALL=(root) NOPASSWD: /usr/bin/true"}`'
    value: {}
    schema: {type: object, propertyNames: {pattern: '^[\w-]+$'}, additionalProperties: {type: string}}
  - key: base_removed_users
    description: accounts that must not exist
    value: []
    schema: {type: array, items: {type: string, not: {const: root}}}
  - key: base_timezone
    description: a zone such as `Europe/Brussels`; empty leaves it as it is
    value: ""
    schema: {type: string, pattern: '^[\w/+-]*$'}
  - key: base_time_sync
    description: keep the clock right with chrony; true except in containers, which have the clock of their host
    value: "${!['docker', 'podman', 'lxc', 'lxc-libvirt', 'systemd-nspawn', 'openvz', 'wsl']?seq_contains(_facts.virtualization!'')}"
    schema: {type: boolean}
  - key: base_time_servers
    description: NTP servers
    value: []
    schema:
      type: array
      items:
        anyOf:
          - &server
            type: [string, object]
            pattern: &server-pattern '^[\w:][\w.:-]*$'
            required: [address]
            properties: {address: {type: string, pattern: *server-pattern}}
          - {type: array, items: *server}
  - key: base_time_pools
    description: pools of NTP servers; the system's usual pool if there are no servers
    value: >-
      ${base_time_servers?flatten?has_content?then([], [
        {'debian': '2.debian.pool.ntp.org', 'ubuntu': 'ntp.ubuntu.com', 'rhel': '2.rhel.pool.ntp.org'}[_facts.os]!'2.pool.ntp.org'
      ])}
    schema: {type: array, items: {type: string, pattern: '^\w[\w.-]*$'}}
  - key: base_time_clients
    description: networks that may ask this machine for the time
    value: []
    schema:
      type: array
      items:
        anyOf:
          - &client
            type: [string, object]
            pattern: &client-pattern '^[0-9a-fA-F:.]+(/\d+)?$'
            required: [address]
            properties: {address: {type: string, pattern: *client-pattern}}
          - {type: array, items: *client}
  - key: base_packages
    description: additional packages
    value: []
    schema: {type: array, items: {type: string}}
  - key: base_removed_packages
    description: packages that must not be installed
    value: []
    schema: {type: array, items: {type: string}}
  - key: base_sysctl
    description: 'parameters of the kernel, such as `{vm.swappiness: 10}`'
    value: {}
    schema: {type: object, additionalProperties: {type: [string, integer]}}
  - key: base_selinux_booleans
    description: 'SELinux booleans, such as `{use_nfs_home_dirs: true}`; hosts without SELinux ignore them'
    value: {}
    schema: {type: object, additionalProperties: {type: boolean}}
  - key: base_take_over
    description: install even if hand-made time sources are lost
    value: false
    schema: {type: boolean}
  - key: base_system
    description: values that differ between systems; set it if yours differs from the default
    value: >-
      ${{
        'debian': {'chrony_service': 'chrony', 'chrony_file': '/etc/chrony/chrony.conf', 'chrony_directory': '/etc/chrony',
                   'chrony_drift': '/var/lib/chrony/chrony.drift'},
        'redhat': {'chrony_service': 'chronyd', 'chrony_file': '/etc/chrony.conf', 'chrony_drift': '/var/lib/chrony/drift'}
      }[_facts.osFamily]!{}}
    schema:
      type: object
      additionalProperties: false
      required: [chrony_service, chrony_file, chrony_drift]
      properties:
        chrony_service: {type: string, pattern: '^[\w-]+$', description: the name of chrony's service}
        chrony_file: {type: string, pattern: '^/[\w./-]+$', description: chrony's configuration file}
        chrony_directory: {type: string, pattern: '^/[\w./-]+$', description: 'the directory with `conf.d` and `sources.d`, if there is one'}
        chrony_drift: {type: string, pattern: '^/[\w./-]+$', description: the file in which chrony stores the clock's error}

groups:
  - {name: "${item}", each: "${base_groups}"}

users:
  - name: "${item.name}"
    each: "${base_admins}"
    fullName: "${item.full_name!}"
    shell: "${item.shell!'/bin/bash'}"
    groups: "${item.groups!}"
    uid: "${item.uid!}"
    password: "${base_passwords[item.name]!}"
  - {name: "${item}", each: "${base_removed_users}", ensure: absent}

packages:
  - {name: "${item}", each: "${base_removed_packages}", ensure: absent}
  - {name: sudo, when: "${base_admins?has_content || base_sudo_rules?has_content}"}
  - {name: tzdata, when: "${base_timezone != ''}"}
  - {name: systemd-timesyncd, when: "${base_time_sync}", ensure: absent}
  - {name: chrony, when: "${base_time_sync}"}
  - {name: policycoreutils-python-utils, when: "${(_facts.selinux!'disabled') != 'disabled' && base_selinux_booleans?has_content}"}
  - {name: "${item}", each: "${base_packages}"}

files:
  - name: chrony
    when: "${base_time_sync}"
    path: "${base_system.chrony_file}"
    validate: [chronyd, -p, -f, "%s"]
    source: templates/chrony.conf.ftl

services:
  - {name: "${base_system.chrony_service}", when: "${base_time_sync}", health: chronyc -n activity}

sshkeys:
  - name: keys
    each: "${base_admins}"
    when: "${item.keys?has_content}"
    user: "${item.name}"
    keys: "${item.keys}"
    exclusive: "${base_exclusive_keys}"

sudoers:
  - name: base-admin
    each: "${base_admins}"
    when: "${(item.sudo!'nopasswd') != 'none'}"
    content: "${item.name} ALL=(ALL:ALL) ${(item.sudo!'nopasswd')?switch('nopasswd', 'NOPASSWD', 'PASSWD')}: ALL"
  - name: base-rule
    each: "${base_sudo_rules}"
    content: "${item.value}"

timezone:
  - name: zone
    when: "${base_timezone != ''}"
    zone: "${base_timezone}"

sysctl:
  - name: kernel
    each: "${base_sysctl}"
    key: "${item.key}"
    value: "${item.value}"

selinux:
  - {name: boolean, each: "${base_selinux_booleans}", boolean: "${item.key}", value: "${item.value}"}

commands:
  - name: base-in-use
    guard: true
    when: "${!base_take_over && base_time_sync}"
    environment:
      CHRONY: "${base_system.chrony_file}"
      KEPT: >-
        ${(base_time_servers + base_time_pools + base_time_clients)
        ?flatten?map(host -> host?is_hash?then(host.address, host))?join(' ')}
    run: {source: scripts/in-use.sh}
