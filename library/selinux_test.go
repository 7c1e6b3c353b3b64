package library_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The test on a machine has only Debian 13's policy, and other policies name their booleans differently.
func TestSELinuxRulesFitThePolicyOfEachSystem(t *testing.T) {
	const sites = `[{"name": "a", "port": 8181, "root": "/srv/a/"}, {"name": "b", "port": 8181, "root": "/var"},
		{"name": "c", "tls_port": 9443, "locations": [{"path": "/x", "proxy": "http://app"}]}]`
	for _, c := range []struct{ os, family, version, selinux, application, key, value, want string }{
		{"rocky", "redhat", "9", "enforcing", "haproxy", "haproxy_port", "80", "boolean#haproxy_connect_any"},
		{"debian", "debian", "12", "enforcing", "haproxy", "haproxy_port", "80", ""},
		{"rocky", "redhat", "9", "disabled", "nginx", "nginx_sites", sites, ""},
		{"rocky", "redhat", "9", "permissive", "ssh-hardening", "ssh_hardening_ports", "[22, 2222]", "port#2222/tcp"},
		{
			"rocky", "redhat", "9", "enforcing", "nginx", "nginx_sites", sites,
			"boolean#httpd_can_network_connect boolean#httpd_setrlimit path#/srv/a port#8181/tcp",
		},
		{
			"rocky", "redhat", "9", "enforcing", "nginx", "nginx_sites", `[{"name": "a", "acme": true, "tls_port": 9443}]`,
			"boolean#httpd_can_network_connect boolean#httpd_setrlimit path#/var/lib/muster-acme port#9443/tcp",
		},
		{
			"rocky", "redhat", "9", "enforcing", "haproxy", "haproxy_acme_domains", `["a"]`,
			"boolean#haproxy_connect_any path#/var/lib/muster-acme",
		},
	} {
		w := coretest.New(t)
		host := w.Enroll("a1", "h1")
		w.Do(func(tx *state.Tx) error {
			h, _ := state.Get[model.HostRow](tx, host)
			return inventory.Put(tx, h, model.DocumentFacts, fmt.Appendf(nil,
				`{"os": %q, "osFamily": %q, "osVersion": %q, "osMajorVersion": %[3]s, "selinux": %q}`,
				c.os, c.family, c.version, c.selinux))
		})

		_, doc := get(t, c.application)
		doc.Compatibility = nil
		doc.FollowedBy = nil
		w.App(string(model.ToJSON(doc)))
		w.Set(w.Owner(model.LevelHost, host), model.Setting{Key: c.key, Value: json.RawMessage(c.value)})
		w.Do(w.Install(host, c.application))

		var rules []string
		for _, task := range w.Open(host)[0].Tasks {
			if task.Type == "selinux" {
				rules = append(rules, task.Resource+task.Fail)
			}
		}

		slices.Sort(rules)
		if got := strings.Join(rules, " "); got != c.want {
			t.Errorf("%s on %s %s has the rules %q, want %q", c.application, c.os, c.version, got, c.want)
		}
	}
}
