name: muster-agent
description: |-
  Agent of the Muster orchestrator
  It keeps this machine in its desired state, and reports drift.
contents:
  - {src: "${BINARY}", dst: /usr/bin/muster-agent, expand: true, file_info: {mode: 0o755}}
  - {src: systemd/muster-agent.service, dst: /usr/lib/systemd/system/muster-agent.service, file_info: {mode: 0o644}}
  - {src: systemd/muster-agent-reset.service, dst: /usr/lib/systemd/system/muster-agent-reset.service, file_info: {mode: 0o644}}
  - {dst: /etc/muster-agent, type: dir}
  - {dst: /etc/muster-agent/plugins, type: dir}
  - {dst: /usr/share/doc/muster-agent, type: dir}
  - {src: ../docs/reference/agent.md, dst: /usr/share/doc/muster-agent/agent.md, file_info: {mode: 0o644}}
  - {src: ../LICENSE, dst: /usr/share/doc/muster-agent/copyright, file_info: {mode: 0o644}}
scripts:
  postinstall: scripts/agent-postinstall
  preremove: scripts/agent-preremove
  postremove: scripts/agent-postremove
