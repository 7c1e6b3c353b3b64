name: Release

on:
  push:
    tags: ["v[0-9]*"]

permissions:
  contents: read

jobs:
  release:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: release # holds the key, and can require an approval
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.26"
          check-latest: true
          cache: false # other workflows can write to it
      - uses: mamba-org/setup-micromamba@v2
      - name: Build and sign
        env:
          KEY: ${{ secrets.RELEASE_KEY }}
        run: |
          export RELEASE_KEY="$RUNNER_TEMP/key"
          (umask 077 && printenv KEY >"$RELEASE_KEY")
          unset KEY
          make release VERSION="$GITHUB_REF_NAME"
          rm "$RELEASE_KEY"
      - name: Check the signature with the published key
        run: ssh-keygen -Y verify -f deploy/release-signers -I muster -n muster-release -s dist/SHA256SUMS.sig <dist/SHA256SUMS
      - name: Create a draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Muster ${GITHUB_REF_NAME#v}" \
            --notes "The changes are in CHANGELOG.md. Built with $(go env GOVERSION)." dist/muster* dist/SHA256SUMS dist/SHA256SUMS.sig
