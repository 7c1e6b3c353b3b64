//go:build lab

package web

import (
	"strings"
	"testing"
)

func TestPreviewMarksTheLineOfAnUnknownVariable(t *testing.T) {
	t.Parallel()
	s := newShop(t, "Store")
	s.Do("POST", "{E}/hosts/web-02/settings/", `{"key": "docroot", "value": "/srv/other"}`)
	p := s.Open("{O}/applications")
	p.See("1 package, 2 files, 1 service 2")
	p.Axe()
	p.Screenshot("applications")
	p.Click("web")
	p.See("Result on web-01", "listen 9443 ssl;")
	p.Screenshots("application")
	p.Fill("Template", strings.Replace(shopTemplate, "/srv/shop", "${docroot}", 1))
	p.Wait(`probe.field("Template").querySelector(".cm-line:has(.cm-lintRange-error)")?.textContent.includes("docroot")`)
	p.See("Line 12", "Plan: 2 hosts will change")
	p.Wait(`[...document.querySelectorAll(".plan summary:has(.error)")].map((host) => host.innerText.split(" ")[0]).join() === "web-01"`)
	p.Axe()
	p.Screenshot("application-error")
	p.Fill("Host of the result", "web-02")
	p.See("root /srv/other;")
}

func TestSecondEditorSeesBothVersionsAndLosesNothing(t *testing.T) {
	t.Parallel()
	s := newShop(t, "Conflict")
	first := s.Open("{O}/applications/web")
	second := s.NewUser("second", "{O}/groups/deployers").Open("{O}/applications/web")
	second.Fill("Template", shopTemplate+"# by the second\n")
	second.See("Plan: 2 hosts will change")

	// The second page gets no events, like a hidden tab, so only If-Match can protect the first edit.
	hide := func(hidden string) {
		second.Eval(`Object.defineProperty(document, "hidden", {value: ` + hidden +
			`, configurable: true}).dispatchEvent(new Event("visibilitychange"))`)
	}

	hide("true")
	second.Settle()
	first.Fill("Template", "# by the first\n"+shopTemplate)
	first.Click("Save and apply")
	s.WaitFor(shopFile, "by the first")
	first.Gone("Draft")
	second.Click("Save and apply")
	second.See("has changed since you read it")
	hide("false")
	second.See("Someone else changed this", "Yours", "Theirs", "Base", "# by the first", "# by the second")
	second.Axe()
	second.Screenshot("application-conflict")
	second.Click("Merge both")
	second.Click("Save and apply")
	s.WaitFor(shopFile, "# by the first\n"+shopTemplate+"# by the second\n")
	first.See("# by the second")
}

func TestEditSurvivesClosedTabAndEndedSession(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Drafts")
	s.Do("POST", "{O}/applications/", shopApplication)
	user := s.NewUser("drafter", "{O}/groups/users")
	p := user.Open("{O}/applications")
	tab := p.Tab("{O}/applications/web")
	tab.Fill("Template", "typed before the tab closed\n")
	tab.See("Draft", "Plan:")
	tab.Close()

	p.Go("{O}/applications/web")
	p.See("typed before the tab closed", "Plan:")

	// The session ends at the last moment: between the click and its request.
	p.Eval(`((plain) => (window.fetch = async (url, options) => {
		if (options.headers?.["Idempotency-Key"]) {
			window.fetch = plain;
			await plain("/api/account/sessions/current", {method: "DELETE"});
		}
		return plain(url, options);
	}))(window.fetch).name`)

	p.Click("Save and apply")
	p.See("Your session has ended")
	wantAbsent(t, "the file", s.Do("GET", shopFile, nil), "typed")
	p.Fill("Password", user.Password)
	p.Click("Sign in")
	s.WaitFor(shopFile, "typed before the tab closed")
	p.Wait(`!JSON.stringify(localStorage).includes("typed")`)
}

func TestApplicationIsBuiltInItsTabs(t *testing.T) {
	t.Parallel()
	s := newShop(t, "Built")
	p := s.Open("{O}/applications")
	p.Click("Add application")
	p.Fill("Name", "cache")
	submitDialog(p)
	s.WaitFor("{O}/applications/cache", `"format":2`)
	p.Click("Add file")
	p.Fill("Name", "conf")
	p.Fill("Path", "/etc/cache.conf")
	submitDialog(p)
	p.Fill("Template", "size ${size}\n")
	p.Click("Save and apply")
	p.Gone("Draft")

	p.Click("Resources")
	p.Click("Add resource")
	p.Click("Service")
	p.Fill("Name", "cached")
	p.Click("Running")
	submitDialog(p)
	p.See("cached Running")
	p.Axe()
	p.Screenshot("application-resources")

	p.Click("Parameters")
	p.Click("Add parameter")
	p.Fill("Key", "size")
	p.Fill("Type", "Whole number")
	p.Fill("Maximum", "512")
	p.Fill("Default", "64")
	p.Screenshot("application-parameter")
	submitDialog(p)
	p.See("size integer, at most 512 64")
	p.Axe()

	p.Click("Handlers")
	p.Click("Add handler")
	p.Click("size")
	p.Click("Add step")
	p.Click("restart")
	p.Fill("Resource", "service cached")
	p.Screenshot("application-handler")
	submitDialog(p)
	p.See("When size changes: restart cached")
	p.Axe()

	p.Click("Definition")
	p.See("name: cache")
	p.Wait(`(probe.field("Definition").focus(), true)`)
	p.Press("color: red\r")
	p.See("color: unknown key")
	p.Click("Discard draft")
	p.Wait(`(probe.field("Definition").focus(), !probe.text().includes("color"))`)
	p.Press("license: MIT\r")
	p.See("Plan:")
	p.Axe()
	p.Screenshot("application-definition")
	p.Click("Save and apply")
	s.WaitFor("{O}/applications/cache", `"license":"MIT"`)

	p.Click("Hosts")
	p.Click("Install on hosts")
	p.Fill("Hosts", "web-*")
	p.See("Plan: 2 hosts will change", "size 64")
	submitDialog(p)
	s.WaitFor("{E}/hosts/web-02/instance/files?path=/etc/cache.conf", "size 64")
	p.See("web-02 In sync")
	p.Axe()
}

func TestFormOfAUserHasEveryAttributeThatItsApplicationAllows(t *testing.T) {
	t.Parallel()
	s := newProxy(t, "Attributes")
	s.Do("POST", "{O}/applications/", `{"name": "old", "users": [{"name": "proxy"}]}`)
	editUser := func(app string) *Page {
		p := s.Open("{O}/applications/" + app + "/resources")
		p.Click("Actions for proxy")
		p.Click("Edit")
		p.Click("Advanced")
		p.See("Create home")
		return p
	}

	wantAbsent(t, "the form for ComodIT's application", editUser("old").Text(), "Password warn days")

	p := editUser("proxy")
	p.Screenshots("application-user")
	p.Fill("Password warn days", "-2")
	p.See("Enter a whole number, -1 to 99999.")
	p.Fill("Password warn days", "7")
	p.Fill("Create home", "No")
	p.Axe()
	submitDialog(p)
	s.WaitFor("{O}/applications/proxy?reveal=true",
		`{"createHome":false,"name":"proxy","password":"$6$hash-of-proxy","passwordWarnDays":7,"uid":"${uid}"}`)
}
