//go:build lab

package web

import (
	"os"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/poll"
)

func TestMachineGetsAndLosesApplicationWithLabelOfRole(t *testing.T) {
	t.Parallel()
	m := startMachines(lab.Organization(t, "Roles"))
	p := m.Open("{O}/roles")
	p.Click("Add role")
	p.Fill("Name", "front")
	p.Fill("Selector", "label.role:web")
	p.Click("web")
	submit(p)
	m.WaitFor("{O}/roles/front", `"applications":["web"]`)
	m.Do("POST", "{O}/roles/front/settings/", `{"key": "port", "value": 8080}`)
	p.See("1 setting")
	waitText(p, "tbody td:nth-child(-n+2)", "front|0 hosts")

	m.enrollWith(`{"labels": {"role": "web"}}`, "Production", "web5")
	waitText(p, "tbody td:nth-child(-n+2)", "front|1 host")
	inspect(p, "roles")
	if text := m.read("web5"); !strings.Contains(text, "listen 8080;") {
		t.Errorf("the file is %s", text)
	}

	p.Visit("{O}/hosts/Production/web5/applications")
	p.See("Roles front", "From role front")
	p.Wait(`document.querySelector("[aria-label='Uninstall web']:disabled")?.title.includes("role front")`)
	p.Screenshots("role-host")
	p.Visit("{O}/hosts")
	waitText(p, "td.host-roles", "front, role=web")
	p.Visit("{O}/hosts/Production/web5/settings?of=applications:web&key=port")
	p.See("Role front", "set on role front")
	waitText(p, ".levels .effective", "8080")
	p.Fill("Value", "8081")
	p.See("Plan: 1 host will change")
	p.Wait(`document.querySelector(".setting-form .command code").textContent.includes("--host web5")`)
	m.Do("POST", "{O}/roles/", `{"name": "all", "q": "*", "settings": [{"key": "zone", "value": "UTC"}]}`)
	p.See("port 80 8080 front", "zone UTC all")
	p.Screenshot("role-setting")

	m.Do("PUT", "{O}/environments/Production/hosts/web5", `{"labels": {}}`)
	poll.Until(t, "the removal of the file", func() bool {
		_, err := os.Stat(m.file("web5"))
		return os.IsNotExist(err)
	})

	m.waitHosts("state:in-sync -app:web", 1)
}

func TestEditOfWhatASiteOwnsIsMarked(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Owned")
	s.Do("POST", "{O}/_apply", `{"site": "shop", "objects": [
		{"type": "organization", "document": {"settings": [{"key": "port", "value": 80}]}},
		{"type": "application", "name": "web"}, {"type": "role", "name": "front", "document": {"q": "*"}}]}`)
	p := s.Open("{O}/applications/web")
	p.See("Site shop")
	p.Visit("{O}/settings?key=port")
	p.See("Site shop owns this setting")
	p.Visit("{O}/roles")
	p.Click("Actions for front")
	p.Click("Edit")
	p.Click("web")
	p.Wait(`document.querySelector(".plan .differs")?.innerText.includes("shop")`)
}

func TestOverviewShowsASiteThatIsNotApplied(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Refused")
	s.Do("POST", "{O}/_apply", `{"site": "shop", "objects": [{"type": "organization"},
		{"type": "environment", "name": "Live"},
		{"type": "host", "name": "Live/a"}, {"type": "host", "name": "Live/b"}]}`)
	s.Do("POST", "{O}/site-problems/_report", `{"state": "refused", "reason": "the site has no muster.yaml"}`)
	p := s.Open("{O}")
	p.See("Sites that are not applied", "shop", "the site has no muster.yaml")
}
