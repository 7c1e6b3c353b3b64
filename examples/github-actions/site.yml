# Plans on a pull request, applies to Staging on merge, and promotes to Prod on request.
# Save it as .github/workflows/site.yml in your site. docs/guides/git-and-ci.md explains the two API keys and the plan.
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
concurrency: site-${{ github.ref }}
jobs:
  # A pull request can edit this job and steal its key, so that key must not be able to deploy.
  plan:
    if: github.event_name == 'pull_request'
    runs-on: {group: plan}
    permissions: {contents: read, pull-requests: write}
    env:
      MUSTER_SERVER: https://muster.example.org
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0} # muster looks for the last applied commit
      - uses: actions/setup-go@v5
        with: {go-version: "1.26", cache: false}
      - run: go install github.com/muster-hq/muster/cmd/muster@v0.1.0 # your cluster's version
      - name: Plan
        env: {MUSTER_API_KEY: "${{ secrets.MUSTER_PLAN_KEY }}", GH_TOKEN: "${{ github.token }}"}
        run: |
          muster validate
          muster plan --no-secrets -o markdown > "$RUNNER_TEMP/plan.md" || status=$?
          gh pr comment ${{ github.event.number }} --body-file "$RUNNER_TEMP/plan.md"
          exit "${status:-0}"

  deploy:
    if: github.event_name != 'pull_request'
    # A pull request can leave programs on its runner. Restrict this group to main, or use single-use runners.
    runs-on: {group: deploy}
    environment: production # holds MUSTER_APPLY_KEY; allow only the main branch to use it
    permissions: {contents: read, pull-requests: read}
    env:
      MUSTER_SERVER: https://muster.example.org
    steps:
      - uses: actions/checkout@v4
        with: {fetch-depth: 0}
      - uses: actions/setup-go@v5
        with: {go-version: "1.26", cache: false}
      - run: go install github.com/muster-hq/muster/cmd/muster@v0.1.0
      - name: Apply
        if: github.event_name == 'push'
        env: {MUSTER_API_KEY: "${{ secrets.MUSTER_APPLY_KEY }}", GH_TOKEN: "${{ github.token }}"}
        run: |
          pr=$(gh api "repos/$GITHUB_REPOSITORY/commits/$GITHUB_SHA/pulls" --jq '.[0].number // empty')
          [ -n "$pr" ] || { echo "This commit has no pull request, so nobody has reviewed its plan." >&2; exit 1; }
          plan=$(gh pr view "$pr" --json comments --jq '.comments[] | select(.author.login == "github-actions") | .body' |
            sed -n 's/^To do exactly this or nothing: --plan //p' | tail -n 1)
          muster apply --plan "$plan"
      - name: Promote
        if: github.event_name == 'workflow_dispatch'
        env: {MUSTER_API_KEY: "${{ secrets.MUSTER_APPLY_KEY }}", REVISION: "${{ inputs.revision }}"}
        run: muster promote Prod --org acme --to "$REVISION" --yes
