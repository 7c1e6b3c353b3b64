package api_test

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The writes of a site have the limits of their own routes, and one that is refused undoes all.
func TestWritesOfASiteStayWithinOrganizationAndRights(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("uwe", "users", "acme")
	s.play([]exchange{{"POST", "/organizations/", `{"name": "other"}`, 201, ""}})
	declare := func(organization, last string) string {
		return `{"site": "s", "objects": [{"type": "organization", "document": ` + organization + `},
			{"type": "environment", "name": "New", "document": {"waves": {"batch": "2"}}}, {` + last + `}]}`
	}

	for object, says := range map[string]string{
		`"type": "organization", "name": "other"`:                                                           "omit the organization's name",
		`"type": "environment", "name": "../other/environments/E"`:                                          "list its owner first",
		`"type": "applicationkey", "name": "k"`:                                                             "no objects of this type",
		`"type": "environment", "name": "New"`:                                                              "listed twice",
		`"type": "host", "name": "New/h", "document": {"environment": "Dev"}`:                               "cannot set",
		`"type": "host", "name": "New/h", "document": {"lables": {}}`:                                       "lables",
		`"type": "role", "name": "r", "machine": true`:                                                      "does not apply",
		`"type": "application", "name": "a", "trees": {"t": [{"path": "../x", "mode": 493}]}`:               "inside the tree",
		`"type": "role", "name": "r", "document": {"q": "*", "applications": ["none"]}, "source": "line 7"`: "line 7: role r: ",
	} {
		s.play([]exchange{{"POST", siteApply, declare("{}", object), 400, says}})
	}

	const host = `"type": "host", "name": "New/h"`
	if a := s.act("uwe", "POST", siteApply, declare(`{"description": "x"}`, host)); a.status != 403 {
		t.Errorf("a user has changed the organization: %d %s", a.status, a.body)
	}

	s.play([]exchange{
		{"GET", inAcme + "/environments/New", "", 404, ""},
		{"POST", siteApply, declare("{}", host), 200, `"objects":["`},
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

// A site deletes what it owns, so a claim must not reach further than the caller's own permissions.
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
	a := s.act("otto", "POST", siteApply, `{"site": "s", "exported": ["`+org+`", "`+foreign+`", "y"], "writes": [
		{"method": "GET", "path": "`+inAcme+`/applications/web"}]}`)
	if !strings.Contains(a.body, `"objects":["`+app+`"]`) {
		t.Errorf("the site owns more or less than the application: %d %s", a.status, a.body)
	}
}

func TestApplyWithNothingToDoWritesNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.play([]exchange{{"POST", siteApply, tried["sites.apply"], 200, ""}})

	before := s.db.Local().Index()
	a := s.raw("POST", siteApply, tried["sites.apply"], spec.HeaderIdempotencyKey, "the-second-apply")
	if a.status != 200 || s.db.Local().Index() != before {
		t.Errorf("the second apply has failed or written: %d %s", a.status, a.body)
	}
}

func TestComparisonConfirmsNoGuess(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("eve", model.GroupAuthors, "acme")
	s.user("rita", model.GroupReadonly, "acme")
	declare := func(value string) string {
		return `{"site": "s", "objects": [{"type": "organization", "document": {"settings": [
			{"key": "whole", "value": "` + value + `", "schema": {"secret": true}},
			{"key": "part", "value": {"pw": "` + value + `"}, "schema": {"properties": {"pw": {"secret": true}}}}]}}]}`
	}

	s.play([]exchange{{"POST", siteApply, declare("hunter2"), 200, ""}, {"POST", "/organizations/", `{"name": "other"}`, 201, ""}})
	planID := regexp.MustCompile(`"(id|requestId)":"\w+"`)
	for _, who := range []string{"eve", "rita"} {
		for _, path := range []string{inAcme + "/_compare", siteApply + "?dry_run=true"} {
			right := planID.ReplaceAllString(s.act(who, "POST", path, declare("hunter2")).body, "")
			wrong := planID.ReplaceAllString(s.act(who, "POST", path, declare("hunter3")).body, "")
			if right != wrong || strings.Contains(right, "hunter") {
				t.Errorf("%s receives from %s\n%s\nand\n%s", who, path, right, wrong)
			}
		}
	}

	// The organization stores rendered files next to templates.
	s.update(func(tx *state.Tx) error {
		_, err := state.PutContent(tx, s.orgID("acme"), []byte("password hunter2"))
		return err
	})

	withFile := func(content string) string {
		return `{"site": "t", "objects": [{"type": "organization"},
			{"type": "application", "name": "web", "files": {"files/site.conf": "` + state.Digest([]byte(content)) + `"}}]}`
	}

	s.play([]exchange{
		{"POST", inAcme + "/_compare", withFile("listen ${port};\n"), 200, `"differences"`},
		{"POST", "/organizations/other/_compare", withFile("listen ${port};\n"), 200, `"missing"`},
		{"POST", inAcme + "/_compare", withFile("password hunter2"), 200, `"missing"`},
		{"POST", siteApply, withFile("password hunter2"), 409, "lacks the content"},
	})
}

func TestSiteCannotNameContentThatItHasNotSent(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	const other = "/organizations/other"
	s.play([]exchange{{"POST", "/organizations/", `{"name": "other"}`, 201, ""}})
	template := []byte("listen ${port};\n") // of acme
	digest := state.Digest(template)
	withEntry := func(entry, contents string) string {
		return `{"site": "s", "contents": [` + contents + `], "objects": [{"type": "organization"},
			{"type": "application", "name": "a", "document": {"format": 2, "trees": [{"name": "t", "path": "/srv/t"}]},
			"trees": {"t": [{"path": "x", "digest": "` + digest + `", ` + entry + `}]}}]}`
	}

	const file = `"mode": 420`
	s.play([]exchange{
		{"POST", other + "/_apply", withEntry(file, ""), 409, "lacks the content"},
		{"POST", other + "/_apply", withEntry(file, `"Zm9yZ2Vk"`), 409, "lacks the content"},
		{"POST", other + "/_apply", withEntry(`"mode": 511, "link": "y"`, ""), 409, "lacks the content"},
		{"POST", other + "/_apply", withEntry(file, string(model.ToJSON(template))), 200, ""},
		{"DELETE", other, "", 204, ""},
		{"GET", inAcme + "/applications/web/files/site.conf/content", "", 200, string(template)},
	})
}

func TestContentOfASiteCountsTowardTheQuota(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	content := make([]byte, 512<<10)
	_, _ = rand.Read(content) // it never fails
	s.quota(fmt.Sprintf(`{"bytes": %d}`, state.StoredBytes(s.db.Local(), s.orgID("acme"))+1<<20))

	declare := func(name string) string {
		content[0]++
		return `{"site": "` + name + `", "contents": [` + string(model.ToJSON(content)) + `], "objects": [
			{"type": "organization"},
			{"type": "application", "name": "` + name + `", "document": {"format": 2, "files": [{"name": "f", "path": "/f"}]},
			"files": {"files/f": "` + state.Digest(content) + `"}}]}`
	}

	s.play([]exchange{
		{"POST", siteApply, declare("first"), 200, ""},
		{"POST", siteApply, declare("second"), 403, "quota for bytes"},
	})
}

func TestApplyOfAnAuthorBecomesTheLastOneOnlyIfItIsApproved(t *testing.T) {
	g := newGatedSite(t, 1, `{}`)
	g.user("eve", model.GroupAuthors, "acme")
	apply := func(id, organization string) string {
		return `{"site": "s", "id": "` + id + `", "commit": "` + strings.Repeat("a", 40) + `",
			"objects": [{"type": "organization", "document": ` + organization + `}]}`
	}

	if a := g.ask("eve", "POST", siteApply, apply("apply001", `{}`), 200, ""); strings.Contains(a.body, "lastApply") {
		t.Errorf("an author alone has set the last apply: %s", a.body)
	}

	request := g.store("eve", "POST", siteApply, apply("apply002", `{"settings": [{"key": "port", "value": "99"}]}`), "")
	g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
	g.ask("bob", "GET", inAcme+"/sites/", "", 200, `"lastApply":{"id":"apply002"`)
}
