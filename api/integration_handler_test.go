package api_test

import (
	"reflect"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

func TestPrometheusGetsHostsWithValidAddresses(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 4)
	f.putDocument(1, model.DocumentFacts, `{"address": "fd00::1"}`)
	f.putDocument(2, model.DocumentFacts, `{"address": "example.org/path?"}`)
	f.write("POST", inProd+"/hosts/", `{"name": "no-machine"}`)
	f.write("PUT", seededPath(0), `{"labels": {"example.org/zone": "a"}}`)
	var list []spec.PrometheusTarget
	f.read(inAcme+"/hosts/_prometheus?q=-app:cache&port=81", &list)
	if len(list) != 2 || list[0].Targets[0] != "10.0.0.1:81" || list[1].Targets[0] != "[fd00::1]:81" {
		t.Fatalf("the targets are %v", list)
	}

	for name, want := range map[string]string{
		"host":                                 "web-00000.fra",
		"environment":                          "prod",
		"__meta_muster_label_example_org_zone": "a",
		"__meta_muster_applications":           ",web,",
		"__meta_muster_os":                     "debian 12",
	} {
		if got := list[0].Labels[name]; got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}

	f.play([]exchange{
		{"GET", inAcme + "/hosts/_prometheus?q=app:cache", "", 200, `"10.0.0.4:9100"`},
		{"GET", inAcme + "/hosts/_prometheus?q=env:staging", "", 200, `[]`},
		{"GET", inAcme + "/hosts/_prometheus?q=env:prd", "", 400, "no environment"},
		{"GET", inAcme + "/hosts/_prometheus?port=0", "", 400, "1 to 65535"},
		{"GET", inAcme + "/hosts/_prometheus?port=65536", "", 400, "1 to 65535"},
	})

	if a := f.raw("GET", inAcme+"/hosts/_prometheus?q=-name:wbe*",
		""); !strings.Contains(a.header.Get(spec.HeaderWarning), "excludes no host") {
		t.Errorf("a doubtful selector: %d with %v", a.status, a.header)
	}
}

func TestAnsibleGetsGroupsAndNoTemplates(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 5)
	f.putDocument(0, model.DocumentFacts, `{"os": "{{ 6 * 7 }}", "address": "-oProxyCommand=id"}`)
	f.write("POST", inStaging+"/hosts/", `{"name": "a b"}`)
	var inventory spec.AnsibleInventory
	f.read(inAcme+"/hosts/_ansible?q=-app:cache", &inventory)
	for group, want := range map[string]string{
		"env_staging":   "staging+a%20b staging+web-00004.ams",
		"app_db":        "prod+db-00002.lon",
		"label_tier_db": "prod+db-00002.lon",
		"agent_none":    "staging+a%20b",
		"app_cache":     "",
	} {
		if got := strings.Join(inventory[group].Hosts, " "); got != want {
			t.Errorf("%s has %q, want %q", group, got, want)
		}
	}

	vars := inventory["_meta"].Hostvars["prod+web-00000.fra"]
	if vars["ansible_host"] != "acme+prod+web-00000.fra.muster" ||
		!reflect.DeepEqual(vars["muster_os"], map[string]any{"__ansible_unsafe": "{{ 6 * 7 }}"}) {
		t.Errorf("the variables are %v", vars)
	}

	if other := inventory["_meta"].Hostvars["prod+db-00002.lon"]; vars["muster_address"] != "" ||
		other["muster_address"] != "10.0.0.3" {
		t.Errorf("the addresses are %v and %v", vars["muster_address"], other["muster_address"])
	}

	f.play([]exchange{{"GET", inAcme + "/hosts/_ansible?q=name:none*", "", 200, `{"_meta":{"hostvars":{}}}`}})
}

func TestAnsibleInventoryIsRefusedIfItMayHaveTheWrongHosts(t *testing.T) {
	t.Parallel()
	f := newSeededFleet(t, 2)
	f.write("PUT", seededPath(0), `{"labels": {"zone": "eu-1"}}`)
	f.write("PUT", seededPath(1), `{"labels": {"zone": "eu_1"}}`)
	f.play([]exchange{
		{"GET", inAcme + "/hosts/_ansible", "", 409, "label.zone:eu-1 and label.zone:eu_1 would both be"},
		{"GET", inAcme + "/hosts/_ansible?q=-label.zone:eu-1", "", 200, "label_zone_eu_1"},
		{"GET", inAcme + "/hosts/_ansible?q=web", "", 400, "bare words"},
		{"GET", inAcme + "/hosts/_ansible?q=-name:wbe*", "", 400, "excludes no host"},
	})
}

func TestBearerTokenHasTheRightsOfItsKey(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.do("POST", "/organizations/", `{"name": "rival"}`)
	var key model.ApplicationKey
	s.call(s.admin, client.Op{
		Name:   "applicationkeys.create",
		Params: map[string]string{"org": "acme"},
		Body:   map[string]any{"name": "k", "method": "TOKEN", "group": "readonly"},
	}, &key)

	expect := func(method, path, token string, status int) {
		t.Helper()
		if a := s.raw(method, path, "", "Authorization", "Bearer "+token); a.status != status ||
			strings.Contains(a.body, key.Token) {
			t.Errorf("%s %s: %d %s, want %d", method, path, a.status, a.body, status)
		}
	}

	expect("GET", inAcme+"/hosts/_ansible", key.Token, 200)
	expect("GET", inAcme+"/hosts/_ansible", key.Token+"x", 401)
	expect("GET", "/organizations/rival/hosts/_ansible", key.Token, 404)
	expect("DELETE", web1, key.Token, 403)
	s.do("DELETE", inAcme+"/applicationkeys/k", "")
	expect("GET", inAcme+"/hosts/_ansible", key.Token, 401)
}
