package api_test

import (
	"strings"
	"testing"
)

// The writes of a site have the limits of their own routes, and one that is refused undoes all.
func TestWritesOfASiteStayWithinOrganizationAndRights(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("uwe", "users", "acme")
	s.play([]exchange{{"POST", "/organizations/", `{"name": "other"}`, 201, ""}})
	writes := func(second string) string {
		return `{"site": "s", "writes": [{"method": "POST", "path": "/organizations/acme/environments/", "body": {"name": "New"}}, {` + second + `}]}`
	}
	const elsewhere = "a site only creates, updates and deletes objects of its organization"
	for _, c := range []struct {
		write  string
		status int
		says   string
	}{
		{`"method": "POST", "path": "/organizations/other/environments/", "body": {"name": "E"}`, 400, elsewhere},
		{`"method": "DELETE", "path": "/organizations/acme"`, 400, elsewhere},
		{`"method": "POST", "path": "/organizations/acme/applicationkeys/", "body": {"name": "k"}`, 400, elsewhere},
		{`"method": "POST", "path": "/organizations/acme/_apply", "body": {"site": "s"}`, 400, elsewhere},
		{`"method": "GET", "path": "/organizations/acme"`, 400, "specify a method that writes"},
		{`"method": "PUT", "path": "/organizations/acme/environments/Dev?dry_run=true", "body": {}`,
			400, "the query may have only"},
		{`"method": "PUT", "path": "/organizations/acme/environments/Dev", "body": {}, "ifMatch": "\"1-0\""`,
			412, "writes[1]: If-Match"},
		{`"method": "PUT", "path": "/organizations/acme/environments/None", "body": {}, "title": "line 7"`,
			404, "line 7: there is no environment"},
	} {
		s.play([]exchange{{"POST", inAcme + "/_apply", writes(c.write), c.status, c.says}})
	}

	if a := s.act("uwe", "POST", inAcme+"/_apply",
		writes(`"method": "PUT", "path": "/organizations/acme", "body": {"description": "x"}`)); a.status != 403 ||
		!strings.Contains(a.body, "writes[1]") {
		t.Errorf("a user has changed the organization: %d %s", a.status, a.body)
	}

	s.play([]exchange{
		{"GET", inAcme + "/environments/New", "", 404, ""},
		{"POST", inAcme + "/_apply",
			writes(`"method": "PUT", "path": "/organizations/acme/environments/New", "body": {"waves": {"batch": "2"}}`),
			200, `"objects":["`},
		{"GET", inAcme + "/environments/New", "", 200, `"waves":{"batch":"2"}`},
		{"PUT", inAcme + "/environments/New", `{"waves": {"canary": "web1"}}`, 400, "a canary cannot be the default"},
		{"GET", inAcme + "/sites/", "", 200, `"name":"s"`},
		{"GET", "/organizations/other/sites/", "", 200, `"count":0`},
	})
}
