# Pushing a tag creates a draft. Publishing the draft publishes the image, the chart and the apt suite.
# This workflow has never run; see RELEASING.md.
name: Release

on:
  push:
    tags: ["v[0-9]*"]
  release:
    types: [published]

permissions:
  contents: read

jobs:
  ci:
    if: startsWith(github.ref_name, 'v') # the apt suites are releases too
    runs-on: ubuntu-24.04
    timeout-minutes: 5
    permissions:
      actions: read
    steps:
      - name: Require passing CI
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          result=$(gh run list --repo "$GITHUB_REPOSITORY" --workflow ci.yml --event push --commit "$GITHUB_SHA" \
            --limit 1 --json conclusion --jq '.[].conclusion')
          if [ "$result" != success ]; then
            echo "::error::CI has not passed for $GITHUB_SHA. Run this workflow again when it has."
            exit 1
          fi

  upgrade:
    if: github.event_name == 'push'
    needs: ci
    uses: ./.github/workflows/lab.yml
    with:
      arguments: test-full PART=upgrade

  draft:
    if: github.event_name == 'push'
    needs: upgrade
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    environment: release # holds the keys, and can require an approval
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - uses: actions/setup-go@d35c59abb061a4a6fb18e82ac0862c26744d6ab5 # v5.5.0
        with:
          go-version: "1.26"
          check-latest: true
          cache: false # other workflows can write to it
      - uses: mamba-org/setup-micromamba@add3a49764cedee8ee24e82dfde87f5bc2914462 # v2.0.7
      - name: Build and sign
        env:
          SSH_SECRET: ${{ secrets.RELEASE_KEY }}
          APT_SECRET: ${{ secrets.APT_KEY }}
        run: |
          export RELEASE_KEY="$RUNNER_TEMP/key" APT_KEY="$RUNNER_TEMP/apt-key"
          (umask 077 && printenv SSH_SECRET >"$RELEASE_KEY" && printenv APT_SECRET >"$APT_KEY")
          unset SSH_SECRET APT_SECRET
          make release VERSION="$GITHUB_REF_NAME"
          rm "$RELEASE_KEY" "$APT_KEY"
      - name: Check the signatures with the published keys
        run: |
          ssh-keygen -Y verify -f deploy/release-signers -I muster -n muster-release -s dist/SHA256SUMS.sig <dist/SHA256SUMS
          gpg --dearmor <deploy/apt-key.asc >"$RUNNER_TEMP/apt-key.gpg"
          gpgv --keyring "$RUNNER_TEMP/apt-key.gpg" dist/apt/*/InRelease
      - name: Create a draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "Muster ${GITHUB_REF_NAME#v}" \
            --prerelease=${{ contains(github.ref_name, '-') }} \
            --notes "The changes are in CHANGELOG.md. Built with $(go env GOVERSION)." dist/muster* dist/SHA256SUMS dist/SHA256SUMS.sig

  publish:
    if: github.event_name == 'release'
    needs: ci
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    environment: release
    concurrency: publish # two releases may share a suite
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@11bd71901bbe5b1630ceea73d27597364c9af683 # v4.2.2
        with:
          persist-credentials: false
      - name: Publish the image, the chart and the apt suite
        env:
          GH_TOKEN: ${{ github.token }}
          APT_SECRET: ${{ secrets.APT_KEY }}
        run: |
          export APT_KEY="$RUNNER_TEMP/apt-key"
          (umask 077 && printenv APT_SECRET >"$APT_KEY")
          unset APT_SECRET
          printenv GH_TOKEN | docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          printenv GH_TOKEN | helm registry login ghcr.io --username "$GITHUB_ACTOR" --password-stdin
          scripts/publish-release "$GITHUB_REF_NAME"
          rm "$APT_KEY"
