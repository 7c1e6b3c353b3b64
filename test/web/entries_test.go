//go:build lab

package web

import "testing"

func TestEntryIsEditedWithTheFormOfItsSchema(t *testing.T) {
	t.Parallel()
	s := newShop(t, "Entries")
	s.Do("PUT", "{O}/applications/web", `{"resources": [{"collection": "plugin.db", "name": "shop", "attributes": {"password": "${tls_key}"}},
		{"collection": "firewall", "name": "https", "attributes": {"order": "${keepalive}", "rules": [{"action": "accept", "ports": [22, "${port}"]}]}}]}`)
	p := s.Open("{O}/applications/web")
	p.Click("Resources")
	p.Click("Add resource")
	p.Screenshot("entry-menu")
	p.Click("Link")
	p.Fill("Name", "current")
	p.Fill("path", "/srv/current")
	p.Fill("target", "releases/${port}")
	p.See("target: releases/9443")
	p.Click("Advanced")
	p.Fill("Drift", "Enforce")

	// unlike Fill, it allows the field to be replaced
	p.Wait(call("probe.prepare", "Risky", "Yes, with timeout and check"))
	p.Fill("Timeout", "90")
	p.Axe()
	p.Screenshot("entry-form")
	submitDialog(p)
	p.See("current links path: /srv/current, target: releases/${port} enforce, risky")
	s.WaitFor("{O}/applications/web", `"risky":{"timeout":90}`)
	s.WaitFor("{E}/hosts/web-01/instance/status/links/current", "releases/9443")
	s.WaitFor("{E}/hosts/web-01/instance/status/plugin.db/shop", `"password":"***"`)

	p.Click("Actions for https")
	p.Click("Edit")
	p.Fill("interface", "eth0")
	p.Screenshot("entry-nested")
	submitDialog(p)
	s.WaitFor("{O}/applications/web", `"ports":[22,"${port}"],"interface":"eth0"`)
	p.Screenshot("entries")

	p.Go(shopHost + "/applications")
	p.See("Links current")
}
