package api_test

import (
	"strings"
	"testing"
)

func TestCheckIsRefusedWhereItCannotRun(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.enrolledHost("acme", "Dev", "web2")
	hosts := inAcme + "/environments/Dev/hosts/"
	s.play([]exchange{
		{"POST", hosts + "web2/applications/",
			`{"application": "web", "settings": [{"key": "port", "link": "organizations/acme/environments/Dev/hosts/web1/settings/port"}]}`, 201, ""},
		{"POST", hosts + "web1/applications/?check=", `{"application": "web"}`, 400, "check is empty"},
		{"POST", hosts + "web1/applications/?soak=10", `{"application": "web"}`, 400, "specify a duration"},
		{"PUT", inAcme, `{"waves": {"batch": "1", "check": "true"}}`, 400, "cannot be the default"},
	})

	s.user("eve", "users", "acme/Dev/web1")
	a := s.raw("POST", hosts+"web1/settings/?check=id", `{"key": "port", "value": 81}`,
		"Authorization", basicAuth("eve", "eve-password"))
	if a.status != 403 || !strings.Contains(a.body, "the check cannot run") || strings.Contains(a.body, "web2") {
		t.Errorf("a check reached a linked host: %d %s", a.status, a.body)
	}

	s.answer("", "web1", "facts", `{"allow": "inventory,changes"}`)
	s.play([]exchange{
		{"POST", hosts + "web1/applications/?check=true", `{"application": "web"}`, 403, "does not allow commands"},
		{"POST", hosts + "web1/applications/?soak=1m", `{"application": "web"}`, 201, ""},
	})
}

func TestPlanNamesHostsThatDoNotAllowChanges(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.answer("", "web1", "facts", `{"allow": "inventory,patch"}`)
	p := s.plan("POST", inAcme+"/environments/Dev/hosts/web1/applications/?dry_run=true", `{"application": "web"}`)
	if len(p.Hosts) != 1 ||
		!strings.Contains(p.Hosts[0].Warning, "this will fail, since the machine does not allow changes") {
		t.Errorf("%+v", p.Hosts)
	}
}
