//go:build lab

package web

import (
	"os"
	"testing"

	"github.com/muster-hq/muster/drivers"
)

// BenchmarkPictures takes the screenshots in docs/images. It is a benchmark so that it only runs on request.
func BenchmarkPictures(b *testing.B) {
	hosts := numberedHosts("web", 48)
	staging := numberedHosts("preview", 8)
	m := startMachines(lab.Organization(b, "Acme"), hosts...)
	m.Do("POST", "{O}/environments/", `{"name": "Staging"}`)
	m.enroll("Staging", staging...)
	m.Do("POST", "{O}/roles/", `{"name": "web", "q": "*", "applications": ["web"]}`)

	// Run the workflow while all hosts are healthy.
	alice := m.NewUser("alice", "{O}/groups/users")
	alice.Do("POST", "{O}/workflows/", `{"name": "weekly-restart", "description": "Repair drift and restart nginx",
		"hosts": "role:web env:Production", "schedule": "sat 03:00 Europe/Berlin", "waves": {"batch": "25%"}, "steps": [
			{"reapply": {"drifted": true}}, {"service": {"app": "web", "name": "nginx", "action": "restart"}}]}`)
	for _, query := range []string{"?q=name:" + staging[0], "?q=env:Staging", ""} {
		run := decodeAs[struct{ ID string }](b, alice.Do("PUT", "{O}/workflows/weekly-restart/_run"+query, nil))
		m.WaitFor("{O}/rollouts/"+run.ID, `"state":"succeeded"`)
	}

	// Cause drift, a rollout with failed and offline hosts, and a change that waits for approval.
	m.edit(staging[:3]...)
	must(b, os.Chmod(m.file(staging[0]), 0o600))
	m.block(hosts[11], hosts[37])
	m.power(drivers.Off, hosts[46:]...)
	m.waitHosts("state:drifted", 5)
	alice.Do("POST", "{E}/settings/", `{"key": "port", "value": 8443}`)
	m.WaitFor("{O}/rollouts/?state=open", `"succeeded":44,"failed":2`)
	m.Do("PUT", "{O}/environments/Staging", `{"gates": {"approvalAbove": 5}}`)
	request := alice.RequestApproval("POST", "{O}/environments/Staging/settings/", `{"key": "port", "value": 8080}`)

	p := m.Open("{O}")
	p.See("1 approval, 3 causes on 7 hosts")
	p.Screenshots("overview")
	p.Click("css:a.rollout")
	p.See("2 hosts with this error")
	p.Screenshots("rollout")

	p.Visit("{O}/hosts?q=role:web")
	for _, host := range staging[:3] {
		p.Click("Select " + host)
	}

	p.Eval("document.activeElement.blur()")
	p.Screenshots("hosts")
	p.Visit("{O}/hosts/Staging/" + staging[0])
	p.See("512m")
	p.Screenshots("host-drift")

	p.Visit("{O}/approvals/" + request)
	p.See("listen 8080;")
	p.Screenshots("approvals")
	p.Visit("{O}/workflows/weekly-restart")
	p.See("48 succeeded")
	p.Screenshots("workflow")
}
