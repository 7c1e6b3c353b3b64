package api_test

import (
	"strings"
	"testing"
)

func TestExplain(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	ctx := web1 + "/applications/web/settings/"
	s.play([]exchange{
		{"POST", web1 + "/applications/", `{"application": "web"}`, 201, ""},
		{"GET", ctx + "port/explain", "", 200,
			`"value":"80","from":"organizations/acme/applications/web/parameters/Listen port"`},
		{"POST", inAcme + "/settings/", `{"key": "port", "value": "81"}`, 201, ""},
		{"GET", ctx + "port/explain", "", 200,
			`"from":"organizations/acme/settings/port","kind":"simple","value":"81","final":false,"counts":true`},
		{"GET", web1 + "/settings/port/explain", "", 200, `"value":"81"`},
		{"GET", ctx + "nothing/explain", "", 404, `setting \"nothing\" is neither set nor declared here`},
		{"POST", inAcme + "/settings/", `{"key": "big", "value": 9007199254740993}`, 201, `"value":9007199254740993`},
		{"GET", inAcme + "/settings/big/explain", "", 200, `"value":9007199254740993`},
		{"POST", inAcme + "/settings/", `{"key": "a", "link": "organizations/acme/settings/b"}`, 201, ""},
		{"POST", inAcme + "/settings/", `{"key": "b", "link": "organizations/acme/settings/a"}`, 400,
			`organizations/acme/settings/b -\u003e organizations/acme/settings/a -\u003e organizations/acme/settings/b`},
		{"POST", inAcme + "/settings/", `{"key": "port2", "value": [1], "schema": {"type": "string"}}`,
			400, "it is a list, and a string is required"},
	})

	s.user("eve", "readonly", "acme")
	a := s.raw("GET", ctx+"tls_key/explain", "", "Authorization", basicAuth("eve", "eve-password"))
	if a.status != 200 || strings.Contains(a.body, "s3cret") || !strings.Contains(a.body, "********") {
		t.Errorf("who may see no secret: %d %s", a.status, a.body)
	}

	if a := s.raw("GET", ctx+"tls_key/explain", ""); !strings.Contains(a.body, "s3cret-default") {
		t.Errorf("who may: %d %s", a.status, a.body)
	}
}

func TestExplanationsListOnlyWhatTheCallerMaySee(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("eve", "readonly", "acme")
	s.play([]exchange{
		{"POST", web1 + "/applications/", `{"application": "web"}`, 201, ""},
		{"POST", inAcme + "/settings/", `{"key": "outer", "value": "1"}`, 201, ""},
		{"POST", inAcme + "/settings/", `{"key": "vault", "value": "s3cret", "schema": {"secret": true}}`, 201, ""},
		{"POST", "/users/", `{"username": "ben", "password": "ben-password"}`, 201, ""},
		{"PUT", web1 + "/groups/users", `{"users": [{"username": "ben"}]}`, 200, ""},
		{"GET", web1 + "/explanations/", "", 200, `"key":"outer","value":"1","from":"organizations/acme"`},
		{"GET", web1 + "/explanations/", "", 200, "s3cret"},
		{"GET", web1 + "/applications/web/explanations/", "", 200, `"key":"port","value":"80"`},
	})

	for user, hidden := range map[string]string{"eve": "vault", "ben": "outer"} {
		for _, path := range []string{"/explanations/", "/applications/web/explanations/"} {
			a := s.raw("GET", web1+path, "", "Authorization", basicAuth(user, user+"-password"))
			if a.status != 200 || strings.Contains(a.body, "s3cret") || strings.Contains(a.body, hidden) {
				t.Errorf("%s reads %s: %d %s", user, path, a.status, a.body)
			}
		}
	}
}
