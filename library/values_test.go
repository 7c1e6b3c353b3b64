package library_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
)

// The settings exist before the installation, so no write has compared them with the schemas.
func TestValueThatWouldInjectOrLockOutNeverReachesAHost(t *testing.T) {
	for _, c := range []struct{ app, key, value string }{
		{"base", "base_admins", `[{"name": "ALL"}]`},
		{"base", "base_admins", `[{"name": "a ALL=(ALL) NOPASSWD: ALL #"}]`},
		{"base", "base_removed_users", `["root"]`},
		{"base", "base_time_servers", `["a\nallow all"]`},
		{"ssh-hardening", "ssh_hardening_allow_users", `["a\nPermitRootLogin yes"]`},
		{"ssh-hardening", "ssh_hardening_allow_users", `["********\nPermitRootLogin yes"]`},
		{"ssh-hardening", "ssh_hardening_options", `{"Match": "User a"}`},
		{"ssh-hardening", "ssh_hardening_matches", `[{"criteria": "all", "options": {"Banner": "none\nPermitRootLogin yes"}}]`},
		{"automatic-updates", "automatic_updates_excluded", `["a\";};DPkg::Pre-Invoke{\"id"]`},
		{"automatic-updates", "automatic_updates_calendar", `"daily\nUnit=reboot.target"`},
		{"firewall", "firewall_ssh_sources", `[]`},
		{"firewall", "firewall_blocked_sources", `["0.0.0.0/0"]`},
		{"firewall", "firewall_rules", `[{"port": 80}]`},
		{"firewall", "firewall_ssh_sources", `[[], []]`},
		{"firewall", "firewall_blocked_sources", `[["0.0.0.0/0"]]`},
		{"base", "base_time_servers", `[[{"address": "a\nallow all"}]]`},
		{"postgresql", "postgresql_access", `[{"address": [{"address": "all trust #"}]}]`},
		{"mariadb", "mariadb_users", `[{"name": "a", "host": [{"address": "'; drop database b; -- "}]}]`},
		{"nginx", "nginx_upstreams", `{"a": {"hosts": [{"address": "a; include /etc/shadow"}], "port": 80}}`},
		{"redis", "redis_replica_of", `[]`},
		{"mariadb", "mariadb_databases", `[{"name": "a'; drop database b; -- "}]`},
		{"mariadb", "mariadb_databases", `[{"name": "********'; drop database b; -- "}]`},
		{"mariadb", "mariadb_users", `[{"name": "root"}]`},
		{"mariadb", "mariadb_users", `[{"name": "a", "grants": {"b": ["ALL ON *.* TO c; -- "]}}]`},
		{"mariadb", "mariadb_options", `{"port": "1\nskip_grant_tables"}`},
		{"redis", "redis_options", `{"hz": ["1\nloadmodule /tmp/a.so"]}`},
		{"redis", "redis_options", `{"appendonly": "yes"}`},
		{"acme", "acme_reload", `["a'; id; '"]`},
		{"acme", "acme_group", `"a; id"`},
		{"acme", "acme_certificates", `[{"name": "../a", "domains": ["a"]}]`},
		{"acme", "acme_certificates", `[{"name": "a", "domains": ["a b=c"]}]`},
		{"docker", "docker_users", `["a,b"]`},
	} {
		_, doc := get(t, c.app)
		w, host := debianHost(t)
		w.Set(w.Owner(model.LevelHost, host), coretest.PlainSetting(c.key, c.value))
		w.App(string(model.ToJSON(doc)))
		if err := w.Try(w.Install(host, c.app)); err != nil && strings.Contains(err.Error(), c.key) {
			continue
		}

		if !slices.ContainsFunc(w.Open(host), func(change *model.Change) bool {
			return len(change.Tasks) == 1 && strings.Contains(change.Tasks[0].Fail, c.key)
		}) {
			t.Errorf("%s = %s is not refused", c.key, c.value)
		}
	}
}
