//go:build lab

package web

import (
	"strings"
	"testing"
)

func TestCanceledRevisionIsFoundFromItsHostAndReverted(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "History"), "web1", "web2")
	m.block("web1")
	m.Do("POST", "{E}/settings/?canary=web1", `{"key": "port", "value": 8443}`)
	m.WaitFor("{O}/rollouts/?limit=1", `"state":"stopped"`)

	p := m.Open("{O}/hosts/Production/web2/applications")
	p.See("This host is behind by revision", "the rollout is stopped")
	p.Click("View rollout")
	p.See("not released")
	p.Click("Cancel remaining hosts")
	p.See("keep it until you revert it")
	submit(p)

	m.unblock("web1")
	p.Visit("{O}/hosts/Production/web1/applications")
	p.See("This host is ahead with revision", "it was canceled", "muster revert")
	p.Axe()
	p.Click("View history")
	p.See("of host Production/web1", "Canceled")
	inspect(p, "revisions")
	p.Click("Change setting port of environment Production")
	p.See("some hosts still have it", "value: 8443", "Hosts that have it", "Failed to apply it")
	inspect(p, "revision")
	checkReflow(p)

	p.Click("Revert")
	p.See("Returns the hosts that still have this revision")
	runShownCommand(p, " --dry-run")
	submit(p)
	p.See("Revert: Change setting port", "Succeeded", ", released")
	for _, host := range []string{"web1", "web2"} {
		if text := m.read(host); !strings.Contains(text, "listen 80;") {
			t.Errorf("%s has:\n%s", host, text)
		}
	}

	p.Visit("{O}/hosts/Production/web1/applications")
	p.See("/etc/nginx/site.conf")
	p.Gone("This host is ahead")
}
