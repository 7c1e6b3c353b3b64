# Plans on a pull request, applies to Staging on merge, and promotes to Prod on request.
# docs/guides/git-and-ci.md explains the API key and the plan.
name: site
on:
  pull_request:
  push: {branches: [main]}
  workflow_dispatch:
    inputs:
      revision:
        description: Promote the revisions up to this number
        required: true
        type: number
permissions: {contents: read, pull-requests: write}
concurrency: site-${{ github.ref }}
jobs:
  site:
    runs-on: self-hosted
    env:
      MUSTER_SERVER: https://muster.example.org:8000
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0} # apply looks for the last applied commit
      - uses: actions/setup-go@v5
        with: {go-version: "1.26", cache: false}
      - run: go install github.com/muster-hq/muster/cmd/muster@v0.1.0 # your cluster's version
      - run: muster validate .
      - name: Log in
        env: {KEY: "${{ secrets.MUSTER_KEY }}"}
        run: |
          (umask 077; printenv KEY > "$RUNNER_TEMP/key")
          echo "MUSTER_API_KEY_FILE=$RUNNER_TEMP/key" >> "$GITHUB_ENV"
      - name: Plan
        if: github.event_name == 'pull_request'
        env: {GH_TOKEN: "${{ github.token }}"}
        run: |
          muster plan . -o markdown > "$RUNNER_TEMP/plan.md" || status=$?
          gh pr comment ${{ github.event.number }} --body-file "$RUNNER_TEMP/plan.md"
          exit "${status:-0}"
      - name: Apply
        if: github.event_name == 'push'
        env: {GH_TOKEN: "${{ github.token }}"}
        run: |
          pr=$(gh api "repos/$GITHUB_REPOSITORY/commits/$GITHUB_SHA/pulls" --jq '.[0].number')
          plan=$(gh pr view "$pr" --json comments --jq '.comments[] | select(.author.login == "github-actions") | .body' |
            sed -n 's/^To do exactly this or nothing: --plan //p' | tail -n 1)
          muster apply --plan "$plan"
      - name: Promote
        if: github.event_name == 'workflow_dispatch'
        env: {REVISION: "${{ inputs.revision }}"}
        run: muster promote Prod --org acme --to "$REVISION" --yes
