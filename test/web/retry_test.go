//go:build lab

package web

import (
	"os"
	"path/filepath"
	"testing"
)

func TestAutomaticRetryIsAnnouncedAndCanceled(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Retries"), "web1")

	// A command fails on a simulated machine that cannot record it.
	must(t, os.MkdirAll(filepath.Join(m.roots["web1"], "..", "commands.json", "kept"), 0o755))
	m.Do("POST", "{O}/applications/", `{"name": "certificate", "format": 2, "resources": [{"collection": "commands",
		"name": "request", "attributes": {"run": "true", "check": "true", "retry": "20m"}}]}`)
	m.Do("POST", "{E}/hosts/web1/applications/", `{"application": "certificate"}`)

	p := m.Open("{O}/hosts/Production/web1/changes")
	p.See("Next automatic retry")
	p.Click("All hosts")
	p.See("1 host with this error", "Next automatic retry")

	p.Visit("{O}/hosts/Production/web1/changes")
	p.Click("Cancel automatic retry")
	submit(p)
	p.Wait(`!document.body.innerText.includes("automatic retry")`)
	p.See("Retry change")
}
