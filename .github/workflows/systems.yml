# The library's trials on real Ubuntu and Rocky Linux, each in a fresh LXD instance.
#
# This workflow has never run, so expect to fix it. Until it passes, these systems stay "expected" in
# internal/systems and in the README.
name: Systems

on:
  schedule:
    - cron: "43 3 * * 0"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  trials:
    name: ${{ matrix.image }} on ${{ matrix.runner }}
    strategy:
      fail-fast: false
      matrix:
        # The arm64 runners have no KVM, so they use containers.
        include:
          - {image: "ubuntu:22.04", runner: ubuntu-24.04, options: --vm -c limits.cpu=2 -c limits.memory=4GiB}
          - {image: "ubuntu:24.04", runner: ubuntu-24.04, options: --vm -c limits.cpu=2 -c limits.memory=4GiB}
          - {image: "ubuntu:22.04", runner: ubuntu-24.04-arm, options: -c security.nesting=true}
          - {image: "ubuntu:24.04", runner: ubuntu-24.04-arm, options: -c security.nesting=true}
          - {image: "images:rockylinux/9", runner: ubuntu-24.04, options: --vm -c limits.cpu=2 -c limits.memory=4GiB -c security.secureboot=false}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 75
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          check-latest: true
      - run: scripts/try-library --build
      - name: Start the machine
        run: |
          sudo snap install lxd
          sudo lxd init --auto
          sudo iptables -P FORWARD ACCEPT # the runner's Docker blocks LXD's bridge
          sudo lxc launch ${{ matrix.image }} trial ${{ matrix.options }} </dev/null
          timeout 300 sh -c 'until sudo lxc exec trial -- getent hosts github.com </dev/null; do sleep 2; done'
          sudo lxc exec trial -- sh -c 'if command -v dnf; then dnf -qy install openssl tar; else cloud-init status --wait || true; fi'
      - name: Run the trials
        run: |
          tar -c bin library scripts test/machine/testdata | sudo lxc exec trial -- tar -x -C /opt
          sudo lxc exec trial -- /opt/scripts/try-library --yes
