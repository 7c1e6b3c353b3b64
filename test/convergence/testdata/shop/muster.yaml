site: shop
description: The web shop
library:
  - node-exporter
drift: report
waves:
  batch: 50%
environments:
  Staging:
    description: Receives every commit
    settings:
      domain: staging.example.org
      db_password: !generate 24
      backends: !hosts role:web env:Staging
  Prod:
    promoteFrom: Staging
    drift: enforce
    driftAttempts: 3
    waves:
      batch: 1
      maxFailures: 0
    settings:
      domain: example.org
      db_password: !generate 24
      token: !generate 16
      backends: !hosts role:web env:Prod
  Spare:
    settings:
      token: !generate 16
hostgroups:
  europe:
    description: Hosts in Europe
    settings:
      region: europe
platforms:
  kvm:
    driver: libvirt
    settings:
      libvirt.connectUrl: qemu+tls://kvm.example.org/system
distributions:
  debian:
    flavor: cloud-init
    settings:
      image: debian.qcow2
workflows:
  restart:
    description: Restarts the web servers
    hosts: role:web
    steps:
      - service: {app: web, name: web, action: restart}
webhooks:
  cmdb:
    protocol: HTTPS
    serverName: hooks.example.org
    path: /in
    method: POST
    authenticationMethod: NO_AUTH
    events: ["host.deleted"]
notifications:
  chat:
    channel: url
    value: '{"webHookUrl": "https://chat.example.org/hooks/shop"}'
    notifiableViews:
      - {actionType: offline, active: true}
