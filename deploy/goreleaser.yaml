# GoReleaser's part of a release: the archives, and the signed checksums of all files. scripts/release runs it, and sets the variables.
version: 2
project_name: muster
dist: .cache/goreleaser
release: {disable: true}
snapshot:
  version_template: "{{ .Env.VERSION }}"

builds:
  - &muster
    id: linux_amd64
    main: ./cmd/muster
    binary: muster
    targets: [linux_amd64_v1]
    skip: '{{ not (contains .Env.TARGETS "linux_amd64") }}'
    ldflags: ["-s -w -X main.version={{ .Version }}"]
    mod_timestamp: "{{ .Env.SOURCE_DATE_EPOCH }}" # the archives keep the time of each program
  - {<<: *muster, id: linux_arm64, targets: [linux_arm64_v8.0], skip: '{{ not (contains .Env.TARGETS "linux_arm64") }}'}
  - {<<: *muster, id: darwin_arm64, targets: [darwin_arm64_v8.0], skip: '{{ not (contains .Env.TARGETS "darwin_arm64") }}'}
  - {<<: *muster, id: windows_amd64, targets: [windows_amd64_v1], skip: '{{ not (contains .Env.TARGETS "windows_amd64") }}'}
  - &agent {<<: *muster, id: agent_amd64, main: ./cmd/muster-agent, binary: muster-agent}
  - {<<: *agent, id: agent_arm64, targets: [linux_arm64_v8.0], skip: '{{ not (contains .Env.TARGETS "linux_arm64") }}'}

archives:
  - &archive
    id: muster
    ids: [linux_amd64, linux_arm64, darwin_arm64, windows_amd64]
    name_template: "{{ .Binary }}_{{ .Version }}_{{ .Os }}_{{ .Arch }}"
    format_overrides: [{goos: windows, formats: [zip]}]
    builds_info: {owner: root, group: root, mode: 0755}
    files: [{src: LICENSE, info: {owner: root, group: root, mode: 0644, mtime: "{{ .Env.RELEASE_TIME }}"}}]
  - {<<: *archive, id: agent, ids: [agent_amd64, agent_arm64]}

checksum:
  name_template: SHA256SUMS
  extra_files: [{glob: "dist/muster*"}]

signs:
  - artifacts: checksum
    cmd: ssh-keygen
    args: [-Y, sign, -n, muster-release, -f, "{{ .Env.RELEASE_KEY }}", "${artifact}"]
    signature: "${artifact}.sig"
