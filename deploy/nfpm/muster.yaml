name: muster
description: |-
  Server and command line of the Muster orchestrator
  It contains the packages of the agent, which machines install from a node.
contents:
  - {src: "${BINARY}", dst: /usr/bin/muster, expand: true, file_info: {mode: 0o755}}
  - {src: systemd/muster.service, dst: /usr/lib/systemd/system/muster.service, file_info: {mode: 0o644}}
  - {src: systemd/muster-pull@.service, dst: /usr/lib/systemd/system/muster-pull@.service, file_info: {mode: 0o644}}
  - {src: systemd/muster-pull@.timer, dst: /usr/lib/systemd/system/muster-pull@.timer, file_info: {mode: 0o644}}
  - {src: systemd/muster.sysusers, dst: /usr/lib/sysusers.d/muster.conf, file_info: {mode: 0o644}}
  - {dst: /etc/muster, type: dir}
  - {dst: /etc/muster/pull, type: dir}
  - {src: server.yaml, dst: /etc/muster/server.yaml, type: config|noreplace, file_info: {mode: 0o644}}
  - {dst: /usr/share/muster, type: dir}
  - {src: scripts/pull, dst: /usr/share/muster/pull, file_info: {mode: 0o755}}
  - {dst: /usr/share/muster/agent, type: dir}
  - {src: "${AGENT_FOLDER}/*", dst: /usr/share/muster/agent/, expand: true}
  - {src: "${MUSTER_MAN_DIR}/*.1", dst: /usr/share/man/man1/, expand: true, file_info: {mode: 0o644}}
  - {dst: /usr/share/doc/muster, type: dir}
  - {src: ../docs/reference/runbooks.md, dst: /usr/share/doc/muster/runbooks.md, file_info: {mode: 0o644}}
  - {src: ../docs/reference/cluster.md, dst: /usr/share/doc/muster/cluster.md, file_info: {mode: 0o644}}
  - {src: ../LICENSE, dst: /usr/share/doc/muster/copyright, file_info: {mode: 0o644}}
scripts:
  postinstall: scripts/server-postinstall
  preremove: scripts/server-preremove
  postremove: scripts/server-postremove
