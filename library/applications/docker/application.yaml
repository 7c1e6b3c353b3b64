description: The Docker engine, with rotated logs and containers that survive its restarts
compatibility:
  - {type: debian, version: "12"}
  - {type: debian, version: "13"}
  - {type: ubuntu, version: "22.04"}
  - {type: ubuntu, version: "24.04"}

parameters:
  - key: docker_compose
    description: also install Docker Compose
    value: false
    schema: {type: boolean}
  - key: docker_users
    description: all members of the group `docker`, **who can become root**; without a setting the group stays as it is
    schema: {type: array, items: {type: string, pattern: '^[a-z_][a-z0-9_.-]{0,31}$'}}
  - key: docker_data_root
    description: directory of images, containers and volumes; to change it once there are containers or volumes, stop Docker and move the directory first
    value: /var/lib/docker
    schema: {type: string, pattern: '^/[\w./-]+$'}
  - key: docker_live_restore
    description: keep containers running while the daemon restarts; a swarm needs false
    value: true
    schema: {type: boolean}
  - key: docker_log_driver
    description: where the output of new containers goes
    value: json-file
    schema: {type: string, pattern: '^[\w./:-]+$'}
  - key: docker_log_options
    description: options of that driver; for `json-file` and `local`, three files of 10 MB
    value: "${['json-file', 'local']?seq_contains(docker_log_driver)?then({'max-size': '10m', 'max-file': '3'}, {})}"
    schema: {type: object, additionalProperties: {type: string}}
  - key: docker_publish_address
    description: address on which the default network publishes ports unless a container names one
    value: 0.0.0.0
    schema: {type: string, pattern: '^[0-9a-fA-F:.]+$'}
  - key: docker_bridge_address
    description: address of `docker0` with its network, such as `10.199.0.1/24`; empty lets Docker choose
    value: ""
    schema: {type: string, pattern: '^([\d.]+/\d+)?$'}
  - key: docker_address_pools
    description: ranges from which networks get their addresses; empty for Docker's
    value: []
    schema:
      type: array
      items:
        type: object
        additionalProperties: false
        required: [base, size]
        properties:
          base: {type: string, pattern: '^[0-9a-fA-F:.]+/\d+$', description: the range}
          size: {type: integer, minimum: 8, maximum: 126, description: prefix length of each network}
  - key: docker_registry_mirrors
    description: URLs of mirrors of Docker Hub
    value: []
    schema: {type: array, items: {type: string, pattern: '^https?://'}}
  - key: docker_insecure_registries
    description: registries that may be used without verified TLS; for a member of a host list, on any port
    value: []
    schema:
      type: array
      items: &hosts
        anyOf:
          - &host
            type: [string, object]
            pattern: &host-pattern '^[\w.:/*\[\]-]+$'
            required: [address]
            properties: {address: {type: string, pattern: *host-pattern}}
          - {type: array, items: *host}
  - key: docker_options
    description: additional `daemon.json` keys, which override the settings above
    value: {}
    schema: {type: object}
  - key: docker_proxy
    description: URL of an HTTP proxy for pulling images; empty for none
    value: ""
    schema: {type: string, secret: true, pattern: '^(https?://[\w.:@%/~+=\[\]-]+)?$'}
  - key: docker_no_proxy
    description: hosts and domains that are reached without it
    value: [localhost, 127.0.0.1]
    schema: {type: array, items: *hosts}
  - key: docker_prune_calendar
    description: when to delete images older than a week that no container uses, as in systemd.time(7); empty for never
    value: ""
    schema: {type: string}
  - key: docker_take_over
    description: install even if Docker is already in use
    value: false
    schema: {type: boolean}
  - key: docker_system
    description: values that differ between systems; set it if yours differs from the default
    value: >-
      ${{
        'debian': {'packages': ['docker.io'] + (_facts.osVersion!'13')?version_at_least('13')?then(['docker-cli'], []),
                   'compose': 'docker-compose'},
        'ubuntu': {'packages': ['docker.io'], 'compose': 'docker-compose-v2'}
      }[_facts.os]!{}}
    schema:
      type: object
      additionalProperties: false
      required: [packages, compose]
      properties:
        packages: {type: array, minItems: 1, items: {type: string}, description: the packages with the daemon and the client}
        compose: {type: string, description: the package with Docker Compose}

packages:
  - ca-certificates
  - apparmor # without it, no container starts on a kernel with AppArmor
  - {name: "${item}", each: "${docker_system.packages}"}
  - {name: "${docker_system.compose}", when: "${docker_compose}"}

files:
  - name: daemon
    path: /etc/docker/daemon.json
    place: before-packages
    # Docker 20 has no --validate, but it reads its configuration before it refuses to run without root.
    validate:
      - sh
      - -ec
      - {source: scripts/validate-daemon.sh}
      - sh
      - "%s"
      - "${docker_options['data-root']!docker_data_root}"
    risky: {timeout: 300}
    source: templates/daemon.json.ftl
  # The unit names a file that only root can read, because systemd shows Environment= to every user.
  - name: unit
    path: /etc/systemd/system/docker.service.d/muster.conf
    place: before-packages
    content: |
      # Managed by Muster.
      [Service]
      EnvironmentFile=-/etc/docker/proxy.env
  - name: proxy
    path: /etc/docker/proxy.env
    mode: 600
    place: before-packages
    source: templates/proxy.env.ftl

services: [{name: docker, health: docker -H unix:///run/docker.sock version >/dev/null}]

commands:
  - name: docker-in-use
    guard: true
    when: "${!docker_take_over}"
    run: {source: scripts/in-use.sh}
  - name: docker-users
    when: "${docker_users??}"
    environment: {MEMBERS: "${docker_users?join(',')}"}
    readOnly: true
    check: {source: scripts/check-users.sh}
    run: gpasswd --members "$MEMBERS" docker

timers:
  - name: docker-prune
    when: "${docker_prune_calendar != ''}"
    calendar: "${docker_prune_calendar}"
    command: [/usr/bin/docker, image, prune, --all, --force, --filter, until=168h]
