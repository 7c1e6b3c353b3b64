# The targets of .ci/run, as parallel jobs.
name: CI

on:
  push:
    branches: [main, "release-*"]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  make:
    name: make ${{ matrix.target }}
    strategy:
      fail-fast: false
      matrix:
        target: [check, test, test-slow, race]
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          check-latest: true
          cache: false # its key is the same for all jobs, which compile different things
      - uses: actions/cache@v4
        with:
          path: |
            ~/go/pkg/mod
            ~/.cache/go-build
            ~/.cache/golangci-lint
            ~/.cache/muster-actionlint
            ~/.cache/muster-golangci-lint
          key: ${{ matrix.target }}-${{ hashFiles('**/go.sum', 'scripts/*lint') }}
          restore-keys: ${{ matrix.target }}-
      - if: matrix.target == 'check'
        run: sudo apt-get -q update && sudo apt-get -q install -y --no-install-recommends pyflakes3
      - run: make ${{ matrix.target }}

  lab:
    uses: ./.github/workflows/lab.yml
    with:
      arguments: test-lab

  # This job is not in .ci/run, because it needs the internet.
  vulnerabilities:
    uses: ./.github/workflows/vulnerabilities.yml
