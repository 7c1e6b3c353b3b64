//go:build lab

package web

import (
	"strings"
	"testing"
)

func TestWaitingRevisionIsFoundFromTheOverviewAndPromoted(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Staged"), "web1", "web2")
	m.Do("POST", "{O}/environments/", `{"name": "Canary"}`)
	p := m.Open("{O}/revisions")
	p.See("Revisions")
	p.Wait(`!document.querySelector(".tabs a[href$='/promotion']")`)

	p.Visit("{O}/settings?env=Production")
	p.Click("More actions")
	p.Click("Promotion")
	p.Fill("Promote from environment", "Canary")
	submit(p)
	p.See("Promoted from Canary")

	setPort := func(port string) string {
		return `{"type": "organization", "document": {"settings": [{"key": "port", "value": ` + port + `}]}}`
	}

	m.Do("POST", "{O}/_apply", `{"site": "shop", "hotfix": "Production", "commit": "`+strings.Repeat("b7a40c1d", 5)+
		`", "message": "Move the port", "before": [{"type": "organization"}], "objects": [`+setPort("81")+`]}`)
	m.Do("POST", "{O}/_apply", `{"site": "shop", "commit": "`+strings.Repeat("9c1e2ab0", 5)+
		`", "message": "Enable TLS", "objects": [`+setPort("8443")+`]}`)

	p.Visit("{O}")
	p.See("Waiting for promotion", "1 revision for Production")
	p.Click("Review promotion")
	p.See("from Canary", "9c1e2ab", "b7a40c1", "Hotfixes", "Move the port", "Enable TLS", "value: 81", "value: 8443")
	inspect(p, "promotion")
	checkReflow(p)

	p.Click("Promote to Production")
	p.See("would replace hotfix", "Override revision")
	p.Click("css:dialog input[type=checkbox]")
	p.See("listen 8443;")
	inspect(p, "promote")
	runShownCommand(p, " --dry-run")
	submit(p)
	p.See("to Production", "Succeeded")
	if text := m.read("web1"); !strings.Contains(text, "listen 8443;") {
		t.Errorf("web1 has:\n%s", text)
	}

	p.Visit("{O}/promotion")
	p.See("Has everything that Canary has released")
	p.Gone("Hotfixes")
}
