description: Stores the backups of restic, and lets each host reach only its own repository
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}

parameters:
  - key: restic_server_clients
    description: host list with the hosts that may back up, and with their public keys
    value: []
    schema:
      type: array
      items:
        anyOf:
          - &client
            type: object
            required: [name, environment, publicKey]
            properties:
              name: {type: string, minLength: 1}
              environment: {type: string, minLength: 1}
              publicKey: {type: string, pattern: '^[^\x00-\x1f]+$'}
          - {type: array, items: *client}
  - key: restic_server_port
    description: port to listen on; set it where the clients see it too
    value: 2223
    schema: {type: integer, minimum: 1, maximum: 65535}
  - key: restic_server_key
    description: the server's private SSH host key
    generate: ssh
    schema: {type: string, secret: true}

groups: [{name: restic-clients, system: true}]

users:
  # A host's name can contain almost any character, and can be too long for a user or even a directory. restic derives
  # the same user.
  - name: "${item.user}"
    each: &clients >-
      ${restic_server_clients?flatten
      ?map(host -> host + {'id': host.name?url('UTF-8') + '@' + host.environment?url('UTF-8')})
      ?map(host -> {
        'name': (host.id?length gt 150)?then(host.id?sha256, host.id),
        'user': 'restic-' + host.id?sha256[0..23],
        'publicKey': host.publicKey
      })?unique}
    system: true
    loginGroup: restic-clients
    home: /srv/restic/${item.name}
    shell: /usr/sbin/nologin

packages: [{name: openssh-server, recommends: false}]

files:
  - name: host-key
    path: /etc/restic-server/key
    mode: 600
    content: |
      ${restic_server_key}
  - {name: config, path: /etc/restic-server/sshd_config, source: templates/sshd_config.ftl}
  - {name: unit, path: /etc/systemd/system/restic-server.service, source: templates/restic-server.service}
  - name: client
    each: *clients
    path: /etc/restic-server/clients/${item.user}
    notify: []
    content: |
      restrict ${item.publicKey}

commands:
  # The repositories aren't resources, so that no removal can touch them.
  - name: repository
    each: *clients
    environment: {OWNER: "${item.user}", DIRECTORY: "/srv/restic/${item.name}"}
    readOnly: true
    check: test "$(stat -c %U:%a "$DIRECTORY/repository")" = "$OWNER:700"
    run: {source: scripts/repository.sh}

services:
  - name: restic-server
    # sshd and fail2ban would take a connection every 30 seconds for an attack.
    health: grep -qsE ":$(printf %04X ${restic_server_port?c}) [0:]+ 0A " /proc/net/tcp /proc/net/tcp6
