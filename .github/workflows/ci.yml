name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 4 * * 1" # vulnerabilities are also found in code that has not changed

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  ci:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    # Lab tests need root on Debian. Their guests need privileges, and directories that are not on an overlay file system.
    container:
      image: debian:12
      options: --privileged --cgroupns=host --init
      volumes: ["/tmp:/tmp"]
    env:
      XDG_CACHE_HOME: /tmp/cache
    steps:
      - run: apt-get -q update && apt-get install -y -q --no-install-recommends ca-certificates git make gcc libc6-dev
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          check-latest: true
      - run: .ci/run

  # Not in .ci/run, since it needs the internet.
  vulnerabilities:
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          check-latest: true
      - run: go run golang.org/x/vuln/cmd/govulncheck@latest ./...
