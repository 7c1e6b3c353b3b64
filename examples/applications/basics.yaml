format: 2
name: basics
description: What every machine should have; the agent corrects edits by hand
drift: enforce
parameters:
  - {key: journal_size, value: 500M, schema: {type: string, pattern: "^[0-9]+[MG]$"}}
files:
  - name: motd
    path: /etc/motd
    mode: "644"
    content: |
      ${_host.name} (${_host.environment}) is managed by Muster.
resources:
  - collection: ini
    name: journal-size
    attributes: {path: /etc/systemd/journald.conf, section: Journal, key: SystemMaxUse, value: "${journal_size}"}
  - collection: sysctl
    name: syn-cookies
    attributes: {key: net.ipv4.tcp_syncookies, value: "1"}
