//go:build lab

package web

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/seal"
)

func TestSettingShowsItsOriginAndIsCheckedBeforeItsPlan(t *testing.T) {
	t.Parallel()
	s := newShop(t, "Shop")
	p := s.Open(shopHost)
	p.See("Reapply configuration")
	p.Click("Settings")
	p.Click("port")
	p.See("Replaces 9443, set on host web-01 by admin", "port 80 8443 9443", "timezone UTC")

	p.Requests()
	p.Fill("Value", "99999")
	p.See("Enter a whole number, 1 to 65535.")
	p.Settle()
	wantAbsent(t, "the list of requests", strings.Join(p.Requests(), "\n"), "PUT ")

	p.Fill("Value", "8444")
	p.See("Plan: 1 host will change", "− listen 9443 ssl;", "+ listen 8444 ssl;", "Restart service nginx")
	p.Axe()
	p.Screenshots("settings")
	p.Click("Save and apply")
	s.WaitFor(siteOn("web-01"), "listen 8444")
	p.See("port 80 8443 8444")
	p.Gone("Set at level")

	p.Click("keepalive")
	p.Fill("Value", "9007199254740993")
	p.Click("Environment")
	p.See("Plan: 2 hosts will change")
	p.Click("Save and apply")
	s.WaitFor("{E}/settings/keepalive", `"value":9007199254740993`)
	p.Gone("Set at level")

	p.Click("tls_key")
	p.Click("Environment")
	p.See("Replaces ••••••")
	wantAbsent(t, "the page", p.Eval("document.body.outerHTML"), shopSecret)
	p.Click("Reveal")
	p.See(shopSecret)
	p.Click("Replace")
	p.Fill("Value", "typed-secret")
	p.See("Plan: 2 hosts will change")
	wantAbsent(t, "storage or page",
		p.Eval("[localStorage, sessionStorage, location.href, document.body.textContent]"), "typed-secret")
}

func TestHostShowsSetValuesFirstAndTheLevelAboveTheValue(t *testing.T) {
	t.Parallel()
	const longKey = "nginx_connections_per_worker"
	s := lab.Organization(t, "Set first")
	s.Do("POST", "{O}/applications/", `{"name": "web", "parameters": [{"name": "a", "key": "a", "value": 1},
		{"name": "b", "key": "b", "value": 1}, {"name": "c", "key": "c", "value": 1}, {"name": "d", "key": "d", "value": 1},
		{"name": "e", "key": "e", "value": 1}, {"name": "f", "key": "f", "value": 1},
		{"name": "g", "key": "`+longKey+`", "value": 512}]}`)
	s.Do("POST", "{E}/hosts/", `{"name": "web-01", "applications": ["web"]}`)
	s.Do("POST", "{E}/settings/", `{"key": "`+longKey+`", "value": 1024}`)
	p := s.Open(shopHost + "/settings")
	waitText(p, ".levels :is(th, td:first-child)", "Key|Default|Environment|"+longKey)
	p.Click("Show 6 defaults")
	waitText(p, ".levels td:first-child", longKey+"|a|b|c|d|e|f")

	p.Click(longKey)
	p.See("The effective value is set on environment Production")
	p.Wait(`probe.field("Host").checked && document.activeElement === probe.field("Value")`)
	p.Wait(`probe.field("Host").getBoundingClientRect().y < probe.field("Value").getBoundingClientRect().y`)
	p.Wait(`[...document.querySelectorAll(".levels td:first-child")].every((td) => td.scrollWidth <= td.clientWidth)`)
	p.Screenshots("settings-defaults")
}

func TestEditedAdditionStaysAnAddition(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Additions")
	s.Do("POST", "{O}/applications/", `{"name": "web", "parameters": [{"name": "ports", "key": "ports", "value": []}]}`)
	s.Do("POST", "{E}/hosts/", `{"name": "web-01", "applications": ["web"]}`)
	s.Do("POST", "{O}/settings/", `{"key": "ports", "value": [22]}`)
	s.Do("POST", "{O}/roles/", `{"name": "blog", "q": "*", "settings": [{"key": "ports", "value": [80], "add": true}]}`)
	s.Do("POST", "{O}/roles/", `{"name": "shop", "q": "*", "settings": [{"key": "ports", "value": [81, 82], "add": true}]}`)
	const explanation = "{E}/hosts/web-01/settings/ports/explain"

	p := s.Open(shopHost + "/settings")
	p.See("adds 1 item", "adds 2 items")
	for _, port := range []string{"90", "91"} { // the first one creates the setting
		p.Click("ports")
		p.See("From role blog: 80", "From role shop: 81, 82")
		p.Fill("Value", "["+port+"]")
		p.See("Plan:")
		p.Click("Save and apply")
		s.WaitFor(explanation, "[22,80,81,82,"+port+"]")
		p.Gone("Set at level")
	}

	p.Click("ports")
	p.See("Replaces the addition of 1 item")
	p.Axe()
	p.Screenshots("settings-additions")
	p.Fill("Source", "Value")
	p.See("so it doesn't receive the items of role shop")
	p.Click("Save and apply")
	s.WaitFor(explanation, `"key":"ports","value":[91]`)
}

func TestSaveOnlyLeavesHostsNotApplied(t *testing.T) {
	t.Parallel()
	s := newShop(t, "Saved")
	p := s.Open("{O}/settings?env=Production&key=port")
	p.See("Where port is overridden", "web-01 9443 Host")
	p.Axe()
	p.Screenshots("settings-environment")
	p.Click("upstreams")
	p.See("Replaces 2 items")
	p.Fill("Value", "10.0.1.11\n10.0.1.99")
	p.Click("Save only")
	p.See("Saved upstreams")
	for _, host := range []string{"web-01", "web-02"} {
		p.Visit("{O}/hosts/Production/" + host + "/drift")
		p.See("Not applied", "server 10.0.1.99;")
		wantAbsent(t, host, s.Do("GET", siteOn(host), nil), "10.0.1.99")
	}

	p.Click("Reapply configuration")
	submitDialog(p)
	s.WaitFor(siteOn("web-02"), "10.0.1.99")
	p.Gone("Not applied")
}

func TestLevelsAreAddedEditedAndDeleted(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Levels")
	s.Do("POST", "{E}/hosts/", `{"name": "db-01"}`)
	p := s.Open("{O}/settings")
	p.Click("Add host group")
	p.Fill("Name", "a/b")
	p.See("cannot be part of a URL")
	p.Wait(`probe.field("Name").ariaInvalid === "true"`)
	p.Fill("Name", "databases")
	submitDialog(p)
	p.Click("Edit hosts")
	p.Fill("Hosts", "Production/db-01")
	submitDialog(p)
	p.See("databases 1 host")

	p.Click("Add setting")
	p.Fill("Key", "token")
	p.Fill("Value", "hush")
	p.Click("Secret")
	p.Click("Save and apply")
	p.See("token ••••••")
	p.Click("Edit as YAML")
	p.Fill("Settings as YAML", "token: \"********\"\npython: 3.10\nmode: 0644\n")
	submitDialog(p)
	for _, value := range []string{`"hush"`, `3.10`, `"0644"`} {
		s.WaitFor("{E}/hosts/db-01/explanations/", `"value":`+value)
	}

	p.Click("python")
	p.Click("Delete setting")
	submitDialog(p)
	p.Gone("3.10")

	p.Click("Add environment")
	p.Fill("Name", "..")
	p.Wait(`document.querySelector("dialog .entry:has([aria-invalid=true])")?.innerText.includes("part of a URL")`)
	p.Fill("Name", "Staging")
	submitDialog(p)
	p.See("Environment Staging")
	p.Click("More actions")
	p.Click("Delete environment")
	submitDialog(p)
	p.Gone("Staging")
}

func TestErrorOfAStepIsShownOnAHostWithSecrets(t *testing.T) {
	t.Parallel()
	s := newShop(t, "Failing")
	s.Do("PUT", "{O}/applications/web", `{"packages": [{"name": "no-such-package"}]}`)
	s.WaitFor("{O}/hosts/?q=state:failed", `"total":2`)

	const cause = "Package no-such-package of application web failed"
	p := s.Open("{O}")
	p.See("1 cause on 2 hosts", cause)
	p.Wait(`document.querySelector(".cause p")?.innerText`)
	failure := p.Eval(`document.querySelector(".cause p").innerText`)
	p.Axe()
	p.Screenshots("overview-failure")
	for name, address := range map[string]string{"hosts": "{O}/hosts", "host": shopHost + "/applications"} {
		p.Visit(address)
		p.See(cause + ": " + failure)
		p.Screenshots(name + "-failure")
	}

	// As the pages ask.
	const changes, hidden = "{E}/hosts/web-01/changes/?show_processed=true&obfuscate=true", "may contain secrets"
	wantAbsent(t, changes, s.Do("GET", changes, nil), hidden)
	s.NewUser("onlooker", "{O}/groups/deployers").WaitFor(changes, hidden)
}

func TestSettingsAreGeneratedOrListHostsAndEnvironmentHasWaves(t *testing.T) {
	t.Parallel()
	s := newShop(t, "Supplied")
	key := decodeAs[model.SealingKey](t,
		s.Do("GET", "{O}/sealing-key?setting=environments/Production/settings/tls_key", nil))
	sealed, err := seal.SealSetting(key.Recipient, key.Generation, key.Place, shopSecret)
	must(t, err)
	s.Do("PUT", "{E}/settings/tls_key", map[string]string{"sealed": sealed})
	p := s.Open("{O}/settings?env=Production&add=1")
	p.Fill("Key", "db_password")
	p.Fill("Source", "Generated secret")
	p.Fill("Length", "20")
	p.Click("Save and apply")
	p.See("db_password ••••••")
	p.Click("db_password")
	p.Click("Reveal")
	p.Wait(`/^[a-zA-Z0-9]{20}$/.test(document.querySelector("pre.boxed")?.textContent ?? "")`)

	p.Click("Add setting")
	p.Fill("Key", "backends")
	p.Fill("Source", "List of hosts")
	p.Fill("Selector", "app:web")
	p.Click("Save and apply")
	p.See("2 hosts: app:web")
	p.Click("Edit as YAML")
	p.Fill("Settings as YAML", "port: 8443\ndb_password: \"********\"\ntls_key: \"********\"\n")
	submitDialog(p)
	p.Gone("upstreams")
	p.Click("backends")
	p.See("2 hosts: app:web", "Production/web-02", "tls_key Sealed")

	p.Click("More actions")
	p.Click("Waves")
	p.Fill("Batch", "25%")
	p.Fill("Stop after failures", "1")
	submitDialog(p)
	p.See("In batches of 25%, until 1 failure")
	p.Screenshot("settings-supplied")
}

func TestHostListGetsThePublicKeysOfAParameter(t *testing.T) {
	t.Parallel()
	s := newShop(t, "PublicKeys")
	s.Do("POST", "{O}/applications/", `{"format": 2, "name": "backup", "parameters": [{"key": "backup_key", "generate": 32}],
		"files": [{"name": "key", "path": "/etc/key", "content": "${backup_key}"}]}`)
	p := s.Open("{O}/applications/backup/parameters")
	p.Click("backup_key")
	p.Click("SSH key")
	submitDialog(p)
	p.See("generated SSH key")

	p = s.Open("{O}/settings?env=Production&add=1")
	p.Fill("Key", "clients")
	p.Fill("Source", "List of hosts")
	p.Fill("Selector", "app:web")
	p.Fill("Public key", "backup:backup_key")
	p.Click("Save and apply")
	p.See("0 hosts: app:web") // two hosts match, but neither has a key
}

func TestSecretIsSharedWithAnIsolatedEnvironment(t *testing.T) {
	t.Parallel()
	s := newShop(t, "Sharing")
	s.Do("POST", "{O}/settings/", `{"key": "stripe_key", "value": "sk_live", "schema": {"secret": true}}`)
	p := s.Open("{O}/settings?key=stripe_key")
	p.Click("Share")
	p.Fill("Share with", "Production")
	submitDialog(p)
	p.See("Shared secrets", "settings/stripe_key Production")

	p = s.Open("{O}/settings?env=Production")
	p.Click("More actions")
	p.Click("Isolate")
	submitDialog(p)
	p.See("Isolated", "settings/stripe_key Production")
}

func TestRoleHasAPriorityAndAReferenceForOneApplication(t *testing.T) {
	t.Parallel()
	s := newShop(t, "References")
	s.Do("POST", "{O}/settings/", `{"key": "public_port", "value": 444}`)
	p := s.Open("{O}/roles")
	p.Click("Add role")
	p.Fill("Name", "front")
	p.Fill("Selector", "label.role:front")
	p.Fill("Priority", "10")
	submit(p)
	s.WaitFor("{O}/roles/front", `"priority":10`)

	p.Visit("{O}/settings?role=front&add=1")
	p.Fill("Key", "web:port")
	p.Fill("Source", "Reference")
	p.Fill("Other key", "public_port")
	p.Click("Save and apply")
	p.See("!ref public_port")
	s.WaitFor("{O}/roles/front/settings/web:port", `"value":{"$setting":"public_port"}`)
}
