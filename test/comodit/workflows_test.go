//go:build lab

package comodit

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hq/muster/internal/testenv"
)

const siteWithWorkflows = `site: shop
organization: acme
environments: {Test: {}, Prod: {}}
hosts: {Prod/lb: {}}
roles:
  web: {hosts: tier=web}
webhooks:
  smoke-tests: {serverName: ci.example.org, method: POST, protocol: HTTPS, authenticationMethod: NO_AUTH}
workflows:
  upgrade:
    hosts: role:web
    schedule: 0 3 * * sat Europe/Brussels
    steps:
      - {run: "lbctl drain ${_host.name}", host: Prod/lb}
      - patch: {reboot: if-needed}
      - check: curl -fsS localhost:8080
  release:
    stages:
      - {workflow: upgrade, hosts: role:web env:Test}
      - {webhook: smoke-tests}
      - {workflow: upgrade, hosts: role:web env:Prod}
`

func TestPublishedClientReadsWorkflows(t *testing.T) {
	dir := testenv.PublishedClient(t)
	n, password := devProcess(t)
	site := t.TempDir()
	if err := os.WriteFile(filepath.Join(site, "muster.yaml"), []byte(siteWithWorkflows), 0o600); err != nil {
		t.Fatal(err)
	}

	n.do(password, "apply", site, "--yes")

	// Without --raw, the client fails to print the stages of any pipeline.
	newComodit(t, dir, n.api, password).play(once([][2]string{
		{`organizations|orchestrations|list|acme`, "upgrade\n"},
		{`organizations|orchestrations|show|acme|upgrade`, "Position: 2"},
		{`organizations|jobs|show|acme|upgrade`, "cron: 0 3 * * sat Europe/Brussels"},
		{`organizations|pipelines|list|acme`, "release\n"},
		{`organizations|pipelines|show|acme|release|--raw`, `"webhook": "smoke-tests"`},
	}...))
}
