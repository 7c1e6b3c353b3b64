package api_test

import (
	"encoding/json"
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

func TestSlowerOfTwoAppliesIsRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	apply := func(id, base, env string) string {
		return `{"site": "s", "id": "` + id + `", "base": "` + base + `", "writes": [
			{"method": "POST", "path": "/organizations/acme/environments/", "body": {"name": "` + env + `"}}]}`
	}

	s.play([]exchange{
		{"POST", inAcme + "/_apply", apply("apply001", "none", "A"), 200, `"lastApply":{"id":"apply001"`},
		{"POST", inAcme + "/_apply", apply("apply002", "none", "B"), 409, "admin applied site s in the meantime"},
		{"POST", inAcme + "/_apply", apply("apply003", "apply001", "C"), 200, ""},
		{"POST", inAcme + "/_apply", apply("apply004", "apply001", "B"), 409, "in the meantime"},
		{"POST", inAcme + "/_apply", `{"site": "s", "writes": [], "commit": "--help"}`, 400, "full hash"},
		{"GET", inAcme + "/environments/B", "", 404, ""},
		{"GET", inAcme + "/environments/C", "", 200, `"site":"s"`},
		{"PUT", inAcme + "/environments/C?dry_run=true", `{"description": "x"}`, 200,
			`"siteWarnings":["site s owns environments/C`},
	})
}

// A site prunes what it owns, so a claim must not reach further than the caller's own permissions.
func TestSiteClaimsOnlyWhatCallerMayChange(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("otto", "auditors", "acme")
	s.play([]exchange{{"POST", "/organizations/", `{"name": "other"}`, 201, ""}})
	idOf := func(a answer) string {
		var doc struct{ UUID string }
		if err := json.Unmarshal([]byte(a.body), &doc); err != nil || doc.UUID == "" {
			t.Fatalf("the response has no id: %d %s", a.status, a.body)
		}

		return doc.UUID
	}

	app := idOf(s.raw("GET", inAcme+"/applications/web", ""))
	org := idOf(s.raw("GET", inAcme, ""))
	foreign := idOf(s.raw("POST", "/organizations/other/applications/", `{"name": "web"}`))
	a := s.act("otto", "POST", inAcme+"/_apply", `{"site": "s", "writes": [], "claims": [
		{"type": "application", "id": "`+app+`"}, {"type": "organization", "id": "`+org+`"},
		{"type": "application", "id": "`+org+`"}, {"type": "application", "id": "`+foreign+`"}, {"type": "x", "id": "y"}]}`)
	if !strings.Contains(a.body, `"objects":["`+app+`"]`) {
		t.Errorf("the site owns more or less than the application: %d %s", a.status, a.body)
	}
}
