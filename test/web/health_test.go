//go:build lab

package web

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/muster-hq/muster/test/lab/guest"
)

// A real agent checks an init script of this machine, which starts nothing.
func TestFailingHealthCheckShowsItsOutput(t *testing.T) {
	if os.Geteuid() != 0 {
		guest.Skip(t, "run as root")
	}

	t.Parallel()
	const script = "/etc/init.d/muster-test-shop"
	must(t, os.WriteFile(script, []byte("#!/bin/sh\n"), 0o755))
	t.Cleanup(func() { _ = os.Remove(script) })
	outage := filepath.Join(t.TempDir(), "outage")

	s := lab.Organization(t, "Health")
	startAgentBelow(s, "", "shop-01", "service-manager: sysv")
	s.Do("POST", "{O}/applications/", `{"name": "shop", "format": 2,
		"services": [{"name": "muster-test-shop", "running": true, "health": "! cat `+outage+`"}]}`)
	s.Do("POST", "{E}/hosts/shop-01/applications/", `{"application": "shop"}`)
	s.waitHosts("status:in-sync app:shop", 1)

	p := s.Open("{O}/applications/shop/resources")
	p.See("Health check", "! cat")

	must(t, os.WriteFile(outage, []byte("the database is away"), 0o644))
	p.Go("{O}/hosts/Production/shop-01/drift")
	p.See("its health check exited with status 1: the database is away")
	p.Axe()
	p.Screenshot("failing-check")
	wantAbsent(t, "a failing check", p.Text(), "Adopt")
}
