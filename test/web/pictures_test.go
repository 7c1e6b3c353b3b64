//go:build lab

package web

import (
	"os"
	"testing"

	"github.com/muster-hq/muster/drivers"
)

// BenchmarkPictures takes the pictures of the documentation. It is a benchmark so that it runs only when it is asked
// for.
func BenchmarkPictures(b *testing.B) {
	hosts := numberedHosts("web", 96)
	m := startMachines(lab.Organization(b, "Acme"), hosts...)
	m.Do("POST", "{O}/environments/", `{"name": "Staging"}`)
	staging := numberedHosts("preview", 12)
	m.enroll("Staging", staging...)
	m.edit(staging[:4]...)
	must(b, os.Chmod(m.file(staging[0]), 0o600))
	m.block(hosts[11], hosts[37], hosts[60])
	m.power(drivers.Off, hosts[93:]...)
	m.waitHosts("state:drifted", 7)
	m.Do("POST", "{E}/settings/", `{"key": "port", "value": 8443}`)
	m.WaitFor("{O}/rollouts/?state=open", `"succeeded":90,"failed":3`)

	p := m.Open("{O}")
	p.See("3 causes on 10 hosts")
	p.Screenshots("overview")
	p.Click("css:a.rollout")
	p.See("3 hosts with this error")
	p.Screenshots("rollout")
	p.Visit("{O}/hosts?q=application:web")
	for _, host := range staging[:3] {
		p.Click("Select " + host)
	}

	p.Eval("document.activeElement.blur()")
	p.Screenshots("hosts")
	p.Visit("{O}/hosts/Staging/" + staging[0])
	p.See("512m")
	p.Screenshots("host-drift")
	p.Click("Same drift on")
	p.See("Identical on 3 hosts", "512m")
	p.Settle()
	p.Screenshot("drift-light")
}
