//go:build lab

package web

import (
	"os"
	"testing"
)

func TestObservedHostShowsItsDriftAndIsManagedAfterAPlan(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Observation"), "web1")
	p := m.Open("{O}/hosts/Production/web1")
	p.Click("More actions")
	p.Click("Observe")
	p.See("Plan: 1 host will be observed")
	submit(p)
	p.See("This host is observed")

	if err := os.WriteFile(m.file("web1"), []byte("by hand\n"), 0o644); err != nil {
		t.Fatal(err)
	}

	m.Do("POST", "{O}/applications/", `{"name": "note", "files": [{"name": "note", "path": "/etc/note"}]}`)
	if err := os.WriteFile(m.roots["web1"]+"/etc/note", []byte("mine\n"), 0o644); err != nil {
		t.Fatal(err)
	}

	m.Do("POST", "{E}/hosts/web1/applications/", `{"application": "note"}`)
	m.WaitFor("{E}/hosts/web1/compliance/", "note")
	p.Click("Manage")
	p.See("Plan: 1 host will change", "by hand", "This overwrites what Muster did not create: /etc/note")
	runShownCommand(p, " --dry-run")
	submit(p)
	p.See("1 succeeded")
}
