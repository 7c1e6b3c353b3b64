# Runs a make target as root on Debian, which the lab tests need. The other workflows call this one.
name: Lab

on:
  workflow_call:
    inputs:
      arguments:
        description: The arguments for make
        type: string
        required: true

permissions:
  contents: read

jobs:
  make:
    name: make ${{ inputs.arguments }}
    runs-on: ubuntu-24.04
    timeout-minutes: 75 # a part may take an hour after its programs are installed
    # Guests need privileges, and directories that are not on an overlay file system.
    container:
      image: debian:12
      options: --privileged --cgroupns=host --init
      volumes: ["/tmp:/tmp"]
    env:
      XDG_CACHE_HOME: /tmp/cache
    steps:
      - run: apt-get -q update && apt-get install -y -q --no-install-recommends ca-certificates git make gcc libc6-dev
      - run: git config --system --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
          fetch-depth: 0 # the part upgrade builds the previous release
      - uses: actions/setup-go@d35c59abb061a4a6fb18e82ac0862c26744d6ab5 # v5.5.0
        with:
          go-version: "1.26"
          check-latest: true
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      - run: make ${{ inputs.arguments }}
