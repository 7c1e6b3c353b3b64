//go:build lab

package web

import (
	"os"
	"testing"
)

func TestWaitingApprovalIsFoundFromTheOverviewAndNamesItsFile(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Approvals"), "web1")
	m.Do("PUT", "{E}", `{"gates": {"approvalAbove": 0}}`)
	p := m.NewUser("reviewer", "{O}/groups/users").Open("{O}")
	p.See("Nothing needs attention", "Overview Hosts 1 Drift Rollouts Approvals Configure Roles Applications Settings")

	author := m.Open("{O}/hosts/Production/web1/settings?key=port")
	author.Fill("Value", "8443")
	author.See("This will wait")
	author.Click("Save and apply")
	author.See("Waiting for approval", "Cancel request")
	p.See("Needs attention 1 approval", "Approvals 1")
	p.Axe()
	p.Screenshots("overview-approval")
	p.Click("Review")
	p.See("Update file /etc/nginx/site.conf in web")
	p.Axe()
	p.Screenshots("approval")
	p.Click("Approve")
	submit(p)
	p.See("Approved by reviewer", "Approvals Configure")
	p.Click("Approvals")
	waitText(p, "tbody td:nth-child(-n+2)", "Done|Change setting port of host web1 of environment Production")
	p.Screenshots("approvals")
}

func TestMaskedDiffIsRevealedOnRequest(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Revealed diff"), "web1")
	m.Do("POST", "{E}/settings/", `{"key": "token", "value": "`+shopSecret+`", "schema": {"secret": true}}`)
	m.Upload("{O}/applications/web/files/site.conf/content", "${token}\n")
	m.WaitFor("{E}/hosts/web1/instance/files?path=/etc/nginx/site.conf", shopSecret)
	m.waitHosts("state:in-sync", 1)
	must(t, os.WriteFile(m.file("web1"), []byte("typed by hand\n"), 0o644))

	p := m.Open("{O}/hosts/Production/web1/drift")
	waitText(p, ".diff :is(.del, .add) b", "********|********")
	p.Screenshots("host-drift-masked")
	p.Click("Show secrets")
	waitText(p, ".diff :is(.del, .add) b", shopSecret+"|typed by hand")
}

func TestDefinitionFillsTheWindow(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Tall editor")
	s.Do("POST", "{O}/purchased/applications/", `{"published": "nginx"}`)
	p := s.Open("{O}/applications/nginx/definition")
	p.Wait(`Math.abs(innerHeight - document.querySelector(".workbench")?.getBoundingClientRect().bottom) < 48`)
	p.Screenshots("definition")
}
