//go:build lab

package web

import (
	"strings"
	"testing"
)

func TestDriftIsWaivedAndAdopted(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Answers"), "web1", "web2")
	m.edit("web1")
	p := m.Open("{O}/hosts/Production/web1/drift")
	p.Click("Waive")
	p.Fill("Until", "7d")
	p.Fill("Reason", "Large uploads")
	submit(p)
	p.See("Waived by", "Large uploads")
	waitText(p, ".head .status", "In sync")
	p.Go("{O}/drift")
	p.See("Waivers", "Large uploads")
	inspect(p, "drift-waivers")
	p.Click("Revoke")
	submit(p)
	p.See("1 difference on 1 host")

	p.Go("{O}/hosts/Production/web1/drift")
	p.Click("Adopt")
	p.See("Plan: 2 hosts will change")
	inspect(p, "drift-adopt")
	submit(p)
	p.See("No drift")
	m.waitHosts("state:in-sync", 2)
	if got := m.read("web2"); !strings.Contains(got, "512m") {
		t.Errorf("the other machine has:\n%s", got)
	}
}
