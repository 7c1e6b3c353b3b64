description: What every machine should have; the agent corrects edits by hand
drift: enforce
parameters:
  - {key: journal_size, value: 500M, schema: {type: string, pattern: "^[0-9]+[MG]$"}}
files:
  - path: /etc/motd
    mode: 644
    content: |
      ${_host.name} (${_host.environment}) is managed by Muster.
ini:
  - path: /etc/systemd/journald.conf
    section: Journal
    key: SystemMaxUse
    value: "${journal_size}"
    notify: restart systemd-journald
sysctl:
  - {key: net.ipv4.tcp_syncookies, value: 1}
