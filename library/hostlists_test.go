package library_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/internal/systems"
)

// Each case is tried with the host list as the value, and as an item, which is what !add [!ref LIST] yields.
func TestParametersWithAddressesAcceptHostLists(t *testing.T) {
	const members = `[{"name": "a", "environment": "Prod", "address": "192.0.2.7", "publicKey": "ssh-ed25519 AAAA"},
		{"name": "b", "environment": "Prod", "address": "2001:db8::7", "publicKey": "ssh-ed25519 BBBB"}]`
	const both = `["192.0.2.7","2001:db8::7"]`

	for _, c := range []struct{ app, settings, want, wantIfEmpty string }{
		{"acme", `"acme_peers": HOSTS`, both, "HAS_PEERS=false"},
		{"base", `"base_time_servers": HOSTS`, "server 2001:db8::7 iburst", "pool 2.debian"},
		{"base", `"base_time_clients": HOSTS`, "allow 192.0.2.7\n", "chrony-dhcp\ndriftfile"},
		{"docker", `"docker_insecure_registries": HOSTS`, `["192.0.2.7/32","2001:db8::7/128"]`, `"0.0.0.0"` + "\n}"},
		{"docker", `"docker_proxy": "http://proxy", "docker_no_proxy": HOSTS`, `"192.0.2.7,2001:db8::7"`, `NO_PROXY=""`},
		{"firewall", `"firewall_ssh_sources": HOSTS`, both, "firewall_ssh_sources"},
		{"firewall", `"firewall_trusted_sources": HOSTS`, both, `"accept","sources":[]`},
		{"firewall", `"firewall_blocked_sources": HOSTS`, both, `"drop","sources":[]`},
		{"firewall", `"firewall_rules": [{"ports": [81], "sources": HOSTS}]`, `[81],"sources":` + both, `[81],"sources":[]`},
		{"firewall", `"firewall_rules": [{"destinations": HOSTS}]`, `"destinations":` + both, `"destinations":[]`},
		{"haproxy", `"haproxy_backends": HOSTS`, "server Prod:a 192.0.2.7:80", `"%s","true"]`},
		{"mariadb", `"mariadb_users": [{"name": "u", "host": HOSTS}]`, "`u`@`192.0.2.7`", "not in ('')"},
		{"nginx", `"nginx_upstreams": {"u": {"hosts": HOSTS, "port": 8080, "options": "weight=2"}}`,
			"server [2001:db8::7]:8080 weight=2;", "list of hosts is empty"},
		{"nginx", `"nginx_sites": [{"name": "a", "allow": HOSTS}]`, "allow 192.0.2.7;", "deny all;"},
		{"postgresql", `"postgresql_access": [{"address": HOSTS}], "postgresql_extra_access": ["# end"]`,
			"hostssl all all 192.0.2.7/32 scram-sha-256\nhostssl all all 2001:db8::7/128 ", "::1/128 scram-sha-256\n# end"},
		{"ssh-hardening", `"ssh_hardening_allow_users": [{"user": "u", "hosts": HOSTS}]`,
			"AllowUsers u@192.0.2.7,2001:db8::7\n", "AllowUsers u@!*\n"},
		{"ssh-hardening", `"ssh_hardening_matches": [{"criteria": "User u", "hosts": HOSTS, "options": {}}]`,
			"Match User u Address 192.0.2.7,2001:db8::7\n", "Match User u Address !*\n"},
	} {
		t.Run(c.app, func(t *testing.T) {
			t.Parallel()
			for hosts, want := range map[string]string{members: c.want, "[" + members + "]": c.want, "[[]]": c.wantIfEmpty} {
				expectPlanned(t, c.app, strings.ReplaceAll(c.settings, "HOSTS", hosts), want)
			}
		})
	}

	expectPlanned(t, "nginx", `"nginx_upstreams": {"u": `+members+`}`, "a host list has no ports")
	expectPlanned(t, "redis", `"redis_replica_of": [{"name": "a", "address": "192.0.2.7"}]`, "replicaof 192.0.2.7 6379\n")
}

// expectPlanned checks that an application's tasks, files or failures contain want. fields has the settings as JSON.
func expectPlanned(t *testing.T, name, fields, want string) {
	t.Helper()
	var settings map[string]json.RawMessage
	if err := json.Unmarshal([]byte("{"+fields+"}"), &settings); err != nil {
		t.Fatal(err)
	}

	if text, failures := plan(t, name, systems.Supported()[0], settings); !strings.Contains(text+failures, want) {
		t.Errorf("with %s, the plan lacks %q. Its failures are %q", fields, want, failures)
	}
}
