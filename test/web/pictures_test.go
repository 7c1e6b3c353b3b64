//go:build lab

package web

import (
	"os"
	"testing"

	"github.com/muster-hq/muster/drivers"
)

// sampleHistory makes the page receive a day of drift history, because the organization is only a minute old.
const sampleHistory = `{
	const drifted = [0, 0, 1, 1, 0, 0, 0, 2, 6, 6, 4, 1, 0, 0, 0, 1, 1, 0, 0, 0, 1, 2, 2, 3];
	const items = drifted.map((n, hour) => ({ time: new Date(Date.now() - (24 - hour) * 3600_000), states: { drifted: n } }));
	const original = fetch;
	window.fetch = async (url, options) => String(url).includes("/_history") ? Response.json({ items }) : original(url, options);
}`

// BenchmarkPictures takes the screenshots in docs/images. It is a benchmark so that it only runs on request.
func BenchmarkPictures(b *testing.B) {
	hosts := numberedHosts("web", 48)
	staging := numberedHosts("preview", 8)
	m := startMachines(lab.Organization(b, "Acme"))
	m.enrollWith(`{"uses": 0, "applications": ["web"], "labels": {"team": "shop"}}`, "Production", hosts...)
	m.Do("POST", "{O}/environments/", `{"name": "Staging"}`)
	m.enrollWith(`{"uses": 0, "applications": ["web"], "labels": {"team": "qa"}}`, "Staging", staging...)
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
	for _, host := range []string{hosts[11], hosts[37]} {
		must(b, os.MkdirAll(m.roots[host]+"/etc/nginx/tls.conf/old", 0o755))
	}

	m.power(drivers.Off, hosts[46:]...)
	m.waitHosts("state:drifted", 3)
	alice.Do("POST", "{O}/applications/",
		`{"name": "tls", "files": [{"name": "tls.conf", "path": "/etc/nginx/tls.conf", "template": {"name": "tls.conf"}}]}`)
	alice.Upload("{O}/applications/tls/files/tls.conf/content", "ssl_protocols TLSv1.3;\n")
	alice.Do("POST", "{O}/roles/", `{"name": "https", "q": "env:Production", "applications": ["tls"]}`)
	m.WaitFor("{O}/rollouts/?state=open", `"succeeded":44,"failed":2`)
	m.Do("PUT", "{O}/environments/Staging", `{"gates": {"approvalAbove": 5}}`)
	request := alice.RequestApproval("POST", "{O}/environments/Staging/settings/", `{"key": "port", "value": 8080}`)

	p := m.Open("{O}/roles")
	p.Eval("(() => " + sampleHistory + ")()")
	p.Visit("{O}")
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
