# The linters that `make check` runs. scripts/golangci-lint installs the pinned version.
# The tests in test/structure check the rules that no linter has, such as which packages may import one another.
version: "2"

run:
  build-tags: [lab, load, torture, nomsgpack]

linters:
  default: none
  enable:
    - errorlint
    - gocognit
    - gocritic
    - govet
    - ineffassign
    - lll
    - misspell
    - nilerr
    - nolintlint
    - staticcheck
    - unconvert
    - unparam
    - unused
    - wsl_v5

  settings:
    gocognit:
      min-complexity: 20
    gocritic:
      # These checks mostly report correct code, such as strings.Contains("+-", op).
      disabled-checks: [appendAssign, argOrder, exitAfterDefer]
    lll:
      line-length: 120
    misspell:
      locale: US
      # Typos that tests enter on purpose, and a flag of virsh.
      ignore-rules: [descriptoin, descripton, enforse, instal, lenght, tunnelled]
    nolintlint:
      require-explanation: true
      require-specific: true
    staticcheck:
      checks: [all, -QF*]
    wsl_v5:
      default: none
      enable: [after-block]

  exclusions:
    generated: strict
    rules:
      # Tests hold long scripts and expected output, and a scenario is one function.
      - path: _test\.go
        linters: [gocognit, lll, unparam]
      # This struct has fields only in the build that tests upgrades.
      - path: ^(dispatch/wire|internal/resourcetype)/
        text: futureFields is unused

formatters:
  enable: [gofmt]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
