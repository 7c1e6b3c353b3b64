//go:build lab

package web

import (
	"os"
	"testing"
)

func TestRunWaitsForApprovalAndIsFollowedStepByStep(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Procedures")
	root := startAgent(s, "web1", "")
	s.Do("POST", "{O}/workflows/", `{"name": "upgrade", "steps": [
		{"run": "echo ${_host.name} >>drained"}, {"run": "test -e repaired || ! echo not-$((6*7))"}]}`)
	s.Do("POST", "{O}/workflows/",
		`{"name": "release", "stages": [{"name": "roll", "workflow": "upgrade", "hosts": "*"}]}`)

	p := s.Open("{O}/workflows/upgrade")
	p.See("This workflow has not run yet.",
		"1 run echo ${_host.name} >>drained each host 2 run test -e repaired || ! echo not-$((6*7)) each host")
	p.Screenshot("workflow-steps")
	p.Click("Run")
	p.Fill("Hosts", "name:web1")
	p.See("web1 2 steps", "echo web1 >>drained")
	runShownCommand(p, " --dry-run")
	p.Screenshots("run-dialog")
	submit(p)
	p.See("Run of upgrade", "Hosts 1 failed", "not-42", "Skip and continue")
	inspect(p, "run")
	checkReflow(p)
	must(t, os.WriteFile(root+"/repaired", nil, 0o644))
	p.Click("Retry")
	submit(p)
	waitText(p, ".head [role=status]", "Succeeded")

	p.Visit("{O}/settings?env=Production")
	p.Click("More actions")
	p.Click("Gates")
	p.Fill("Approval above", "0")
	submit(p)
	p.See("Approval for every change")
	p.Visit("{O}/workflows/release")
	p.See("This workflow has not run yet.")
	p.Click("Run")
	p.See("This will wait")
	submit(p)
	p.See("Waiting for approval", "Nothing has changed yet", "Cancel request")
	if p.Eval(`[...document.querySelectorAll(".head .btn")].some((button) => button.innerText === "Approve")`) != "false" {
		t.Error("the author can approve")
	}

	second := s.NewUser("run-approver", "{O}/groups/users").Open("{O}/approvals")
	second.See("Approvals 1")
	second.Click("css:td a.name")
	second.See("Stage roll: web1 2 steps")
	inspect(second, "request")
	second.Click("Approve")
	submit(second)
	p.See("Done", "Approved by run-approver")
	p.Visit("{O}/workflows/release")
	p.Click("css:td.mono a")
	p.See("Stages", "roll: workflow upgrade Succeeded")
	inspect(p, "run-stages")
	if text, err := os.ReadFile(root + "/drained"); string(text) != "web1\nweb1\n" {
		t.Errorf("the first operation of two runs wrote %q, %v", text, err)
	}
}
