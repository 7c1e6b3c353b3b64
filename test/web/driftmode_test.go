//go:build lab

package web

import "testing"

func TestDriftModeOfOrganizationAndHostIsEdited(t *testing.T) {
	t.Parallel()
	p := startMachines(lab.Organization(t, "Modes"), "web1").Open("{O}/quota")
	choose := func(mode string) {
		p.Click("Drift mode")
		p.Click(mode)
		p.Fill("Attempts", "3")
		submit(p)
	}

	choose("Enforce")
	p.Visit("{O}/hosts")
	p.Click("web1")
	p.See("Enforce, set by the organization")
	p.Click("More actions")
	choose("Report only")
	p.See("set by the host")
}
