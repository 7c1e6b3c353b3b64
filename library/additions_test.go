package library_test

import (
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/aymanbagabas/go-udiff"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/library"
)

// Each list and map starts empty in the organization, and the host adds the value from the README, or else the default.
func TestEveryListAndMapCanBeBuiltFromAdditions(t *testing.T) {
	const secret = `{"$setting": "token"}`
	others := map[string]string{
		"ansible_tasks":         `[{"name": "a", "module": "ping", "secrets": {"data": ` + secret + `}}]`,
		"base_passwords":        `{"ops": ` + secret + `}`,
		"mariadb_passwords":     `{"shop": ` + secret + `}`,
		"node_exporter_users":   `{"shop": ` + secret + `}`,
		"postgresql_passwords":  `{"shop": ` + secret + `}`,
		"restic_environment":    `{"TOKEN": ` + secret + `}`,
		"restic_jobs":           `[{"name": "a", "paths": ["/a"]}]`,
		"firewall_ssh_ports":    `[22]`,
		"firewall_ssh_sources":  `["192.0.2.1", {"$setting": "members"}]`,
		"haproxy_backends":      `[{"$setting": "members"}]`,
		"restic_server_clients": `[{"$setting": "members"}]`,
		"prometheus_alerts":     `[{"name": "Down", "expr": "up == 0"}]`,
		"prometheus_jobs": `[{"name": "a", "hosts": {"$setting": "members"}, "port": 1,
			"options": {"basic_auth": {"username": "a", "password": ` + secret + `}}}]`,
	}

	for _, name := range library.Names() {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			app, doc := get(t, name)
			examples := example(t, app)
			plans := map[bool]string{}
			for _, isAdded := range []bool{false, true} {
				w, host := debianHost(t)
				w.App(string(model.ToJSON(doc)))
				org := w.Owner(model.LevelOrganization, w.Org)
				setReferencedValues(w, org)

				for _, p := range doc.Parameters {
					var schema struct{ Type string }
					w.Must(json.Unmarshal(p.Schema, &schema))
					empty := map[string]string{"array": "[]", "object": "{}"}[schema.Type]
					if empty == "" || strings.HasSuffix(p.Key, "_system") { // that object has fixed fields
						continue
					}

					setting := coretest.PlainSetting(p.Key, empty)
					w.Set(org, setting)
					for _, value := range []string{string(p.Value), string(examples[p.Key]), others[p.Key]} {
						if strings.HasPrefix(value, empty[:1]) {
							setting.Value = json.RawMessage(value)
						}
					}

					setting.Add = &isAdded
					w.Set(w.Owner(model.LevelHost, host), setting)
				}

				text, failures := install(t, w, host, doc)
				if failures != "" {
					t.Fatal(failures)
				}

				plans[isAdded] = text
			}

			if got, want := withoutGenerated(plans[true]), withoutGenerated(plans[false]); got != want {
				t.Errorf("additions yield another plan:\n%s", udiff.Unified("set", "added", want, got))
			}
		})
	}
}

func setReferencedValues(w *coretest.World, owner model.Owner) {
	w.Set(owner, coretest.PlainSetting("members",
		`[{"name": "a", "environment": "Prod", "address": "192.0.2.7", "publicKey": "ssh-ed25519 AAAA"}]`))
	for _, key := range []string{"token", "redis_password", "restic_password"} {
		setting := coretest.PlainSetting(key, `"$2a$04$abcdefghijklmnopqrstuuE5bTnpIbPdn4tIiHYrjwbfBp0xH9f6a"`)
		setting.Schema = model.SecretSchema(nil)
		w.Set(owner, setting)
	}
}

// withoutGenerated removes the private keys from a plan, because each host gets its own.
func withoutGenerated(plan string) string {
	return regexp.MustCompile(`(?s)-----BEGIN.*?-----END`).ReplaceAllString(plan, "")
}

func TestRedisRefusesToListenNowhere(t *testing.T) {
	expectPlanned(t, "redis", `"redis_bind": []`, "redis_bind is empty")
}

func TestNginxRefusesTwoSitesForOneDomain(t *testing.T) {
	const shop = `{"name": "shop", "domains": ["a.example", "b.example"], "acme": true}`
	for other, want := range map[string]string{
		`{"name": "wiki", "domains": ["B.example"]}`:      "a domain is listed twice",
		`{"name": "a.example", "port": 81, "acme": true}`: "a domain is listed twice",
		`{"name": "a.example", "port": 81}`:               "listen 81;",
		`{"name": "a.example", "address": "192.0.2.1"}`:   "listen 192.0.2.1:80;",
	} {
		expectPlanned(t, "nginx", `"nginx_sites": [`+shop+", "+other+"]", want)
	}
}

func TestDatabasesRefuseThePasswordOfAMisspelledUser(t *testing.T) {
	for _, name := range []string{"postgresql", "mariadb"} {
		settings := `"` + name + `_users": [{"name": "wiki"}], "` + name + `_passwords": {"wikki": "a long password"}`
		expectPlanned(t, name, settings, "has an unknown one")
	}
}
