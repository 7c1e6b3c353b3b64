package api_test

import (
	"encoding/json"
	"fmt"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const revisions = inAcme + "/revisions/"

// revise sends a request that must create a revision, and returns the revision's path.
func (s *site) revise(method, path, body string, headers ...string) string {
	s.t.Helper()
	a := s.raw(method, path, body, headers...)
	number := a.header.Get(spec.HeaderRevision)
	if a.status >= 300 || number == "" {
		s.t.Fatalf("%s %s created no revision: %d %s", method, path, a.status, a.body)
	}

	return revisions + number
}

func (s *site) revisePort(owner, value, query string) string {
	s.t.Helper()
	return s.revise("PUT", owner+"/settings/?no_delete=true&"+query,
		`{"newOrUpdatedSettings": [{"key": "port", "value": "`+value+`"}]}`)
}

// fetch reads a document as a user, or as the administrator if who is empty.
func fetch[T any](s *site, who, path string) (doc T) {
	s.t.Helper()
	var headers []string
	if who != "" {
		headers = []string{"Authorization", basicAuth(who, who+"-password")}
	}

	if a := s.raw("GET", path, "", headers...); a.status != 200 || json.Unmarshal([]byte(a.body), &doc) != nil {
		s.t.Fatalf("GET %s: %d %s", path, a.status, a.body)
	}

	return doc
}

// diffText returns the diff of a revision as one string.
func (s *site) diffText(who, revision string) (text string) {
	s.t.Helper()
	for _, object := range fetch[model.RevisionDiff](s, who, revision+"/diff").Objects {
		text += object.Action + " " + object.Name + "\n" + object.Note + "\n" + object.Diff
	}

	return text
}

func (s *site) expectDiff(who, revision string, parts ...string) {
	s.t.Helper()
	text := s.diffText(who, revision)
	for _, part := range parts {
		if !strings.Contains(text, part) {
			s.t.Errorf("the diff of %s lacks %q:\n%s", revision, part, text)
		}
	}
}

// expectRevision checks the state of a revision and its hosts, which are written as "h00 h01(failed)".
func (s *site) expectRevision(revision string, want model.RevisionState, have, lack string) {
	s.t.Helper()
	names := func(hosts model.RevisionHosts) string {
		var all []string
		for _, host := range hosts.Items {
			all = append(all, host.Host+map[bool]string{true: "(failed)"}[host.Failed])
		}

		return strings.Join(all, " ")
	}

	doc := fetch[model.RevisionDetails](s, "", revision)
	if doc.State != want || names(doc.Have) != have || names(doc.Lack) != lack || doc.Have.Count != len(doc.Have.Items) {
		s.t.Errorf("want %s on %q and not on %q, got %s", want, have, lack, model.ToJSON(doc))
	}
}

// expectPosition checks a host's revisions. Each expected entry is the beginning of "ahead PATH: reason".
func (s *site) expectPosition(host string, want ...string) {
	s.t.Helper()
	var got []string
	if doc := fetch[model.Host](s, "", waveEnv+"/hosts/"+host).Revisions; doc != nil {
		for _, rev := range doc.Ahead {
			got = append(got, fmt.Sprintf("ahead %s%d: %s", revisions, rev.Revision, rev.Reason))
		}

		for _, rev := range doc.Behind {
			got = append(got, fmt.Sprintf("behind %s%d: %s", revisions, rev.Revision, rev.Reason))
		}
	}

	if !slices.EqualFunc(got, want, strings.HasPrefix) {
		s.t.Errorf("%s: got %q, want %q", host, got, want)
	}
}

func (s *site) rolloutOf(revision string) string {
	s.t.Helper()
	return inAcme + "/rollouts/" + fetch[model.Revision](s, "", revision).Rollout
}

func TestRevisionsAreListedInPagesAndFiltered(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.user("olga", "users", "acme")
	for i := range 40 {
		w.revisePort(waveEnv, strconv.Itoa(8000+i), "")
	}

	own := w.revise("POST", waveEnv+"/hosts/h01/settings/", `{"key": "unused", "value": "1"}`,
		"Authorization", basicAuth("olga", "olga-password"))

	var all []model.Revision
	for cursor := ""; len(all) == 0 || cursor != ""; {
		page := fetch[spec.List[model.Revision]](w.site, "", revisions+"?limit=7&cursor="+url.QueryEscape(cursor))
		all = append(all, page.Items...)
		cursor = page.Cursor
	}

	for i, rev := range all {
		if rev.Number != len(all)-i {
			t.Fatalf("item %d of %d has the number %d", i, len(all), rev.Number)
		}
	}

	if newest := all[0]; own != revisions+strconv.Itoa(newest.Number) || newest.Actor != "olga" ||
		newest.Message != "created environments/Dev/hosts/h01/settings/unused" {
		t.Errorf("%s is listed as %+v", own, newest)
	}

	// Each host also has the revision that installed its application.
	for query, want := range map[string]int{"actor=olga": 1, "host=h01": 42, "host=h00": 41, "site=none": 0} {
		if got := fetch[spec.List[model.Revision]](w.site, "", revisions+"?"+query).Items; len(got) != want {
			t.Errorf("%s: %d revisions, want %d", query, len(got), want)
		}
	}

	for i, ro := range fetch[spec.List[model.Rollout]](w.site, "", inAcme+"/rollouts/").Items[:40] {
		j := slices.IndexFunc(all, func(rev model.Revision) bool { return rev.Rollout == ro.ID })
		if j < 0 || !slices.Equal(ro.Revisions, []int{all[j].Number}) || !ro.Released {
			t.Errorf("rollout %d: %+v", i, ro)
		}
	}

	w.play([]exchange{
		{"GET", revisions + "0", "", 404, "revision 0 not found"},
		{"GET", revisions + "9999/diff", "", 404, "revision 9999 not found"},
		{"POST", revisions + "x/_revert", "", 404, "specify a number"},
	})

	if a := w.raw("PUT", web1+"/_pause", `{"for": "1h"}`); a.status != 200 || a.header.Get(spec.HeaderRevision) != "" {
		t.Errorf("pausing a host: %d, revision %q", a.status, a.header.Get(spec.HeaderRevision))
	}
}

func TestRevisionDiffShowsEachKindOfObject(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.revisePort(waveEnv, "81", "")
	s.expectDiff("", s.revisePort(waveEnv, "82", ""),
		"updated setting port of environment Dev", "-value: \"81\"\n+value: \"82\"")
	s.expectDiff("", s.revise("POST", inAcme+"/settings/", `{"key": "big", "value": 9007199254740993}`),
		"created setting big\n", "+value: 9007199254740993")
	s.expectDiff("", s.revise("PUT", web1, `{"labels": {"tier": "front"}}`),
		"updated labels of host web1 of environment Dev", "+  tier: front")
	s.expectDiff("", s.revise("POST", web1+"/applications/", `{"application": "web"}`),
		"created application web of host web1")
	s.expectDiff("", s.revise("POST", inAcme+"/roles/", `{"name": "front", "q": "label.tier:x", "applications": ["web"]}`),
		"created role front", "+hosts: label.tier:x", "+  - web")
	s.expectDiff("", s.revise("PUT", inAcme+"/applications/web", `{"packages": [{"name": "nginx", "version": "1.2"}]}`),
		"updated application web", `+    version: "1.2"`)

	body, kind := form("file", "listen ${port} ssl;\n")
	upload := s.revise("POST", inAcme+"/applications/web/files/site.conf/content", body, "Content-Type", kind)
	s.expectDiff("", upload, "-listen ${port};\n+listen ${port} ssl;\n")
	if objects := fetch[model.RevisionDiff](s, "", upload+"/diff").Objects; len(objects) != 1 ||
		objects[0].Name != "file /etc/nginx/site.conf of application web" {
		t.Errorf("the upload changes %+v", objects)
	}

	setting := s.revise("POST", inAcme+"/roles/front/settings/", `{"key": "workers", "value": 4}`)
	s.expectDiff("", s.revise("DELETE", inAcme+"/roles/front", ""),
		"deleted role front", "deleted setting workers of role front", "-value: 4")
	s.expectDiff("", setting, "created setting workers of a deleted role")
}

func TestHostIsAheadWithCanceledRevisionUntilItIsReverted(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	bad := w.revisePort(waveEnv, "broken", "canary=h00")
	w.Settle()
	w.expectRevision(bad, model.RevisionOpen, "h00(failed)", "h01 h02")
	w.expectPosition("h00", "ahead "+bad+": it is not released yet")
	w.expectPosition("h01", "behind "+bad+": the rollout is stopped")
	if a := w.raw("GET", waveEnv+"/hosts/", ""); strings.Contains(a.body, `"revisions"`) {
		t.Errorf("the list of hosts has revisions: %s", a.body)
	}

	// A client can send back the document that it has read.
	read := w.raw("GET", waveEnv+"/hosts/h00", "")
	w.write("PUT", waveEnv+"/hosts/h00", read.body, "If-Match", read.header.Get("ETag"))

	w.write("PUT", w.rolloutOf(bad)+"/_cancel", "")
	w.Settle()
	w.expectRevision(bad, model.RevisionCanceled, "h00(failed)", "")
	w.expectPosition("h00", "ahead "+bad+": it was canceled")
	w.expectPosition("h01")

	w.play([]exchange{{"POST", bad + "/_revert?dry_run=true", "", 200, `"count":1`}})
	revert := w.revise("POST", bad+"/_revert", "")
	w.Settle()
	w.expectRevision(bad, model.RevisionReverted, "", "")
	w.expectRevision(revert, model.RevisionReleased, "h00", "")
	w.expectPosition("h00")
	w.ExpectFiles("h00", "listen broken;", "listen 80;")
	w.ExpectFiles("h01")
	w.play([]exchange{
		{"GET", bad, "", 200, `"revertedBy":` + strings.TrimPrefix(revert, revisions)},
		{"GET", bad, "", 200, `"mayRevert":false`},
		{"POST", bad + "/_revert", "", 409, "already reverted"},
	})
}

func TestRevisionCanBeRevertedAgainAfterItsRevertWasCanceled(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	edit := w.revise("PUT", portOf, port("81"))
	w.Settle()
	cancelRevert := func(revision string) {
		w.write("PUT", w.rolloutOf(w.revise("POST", revision+"/_revert?batch=1", ""))+"/_cancel", "")
		w.Settle()
	}

	cancelRevert(edit)
	revert := w.revise("POST", edit+"/_revert", "")
	w.Settle()

	cancelRevert(revert)
	w.play([]exchange{{"POST", edit + "/_revert", "", 409, "already reverted"}})
	w.ExpectFiles("h01", "listen 81;", "listen 80;")
}

func TestHostIsBehindReleasedRevisionsWithTheReason(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	w.SetOnline("h01", false)
	w.write("PUT", waveEnv+"/hosts/h02/_pause", `{"for": "1h"}`)
	inWaves := w.revisePort(waveEnv, "81", "batch=1")
	w.Settle()
	w.expectRevision(inWaves, model.RevisionReleased, "h00", "h01 h02")
	w.expectPosition("h00")
	w.expectPosition("h01", "behind "+inWaves+": agent offline")
	w.expectPosition("h02", "behind "+inWaves+": paused")

	direct := w.revisePort(waveEnv, "82", "")
	w.Settle()
	w.expectRevision(direct, model.RevisionReleased, "h00", "h01 h02")
	w.expectPosition("h01", "behind "+inWaves+": agent offline", "behind "+direct+": waits for its wave")

	w.SetOnline("h01", true)
	w.Settle()
	w.expectPosition("h01")
	w.expectRevision(inWaves, model.RevisionReleased, "h00 h01", "h02")
}

func TestJoinedRevisionsKeepTheirOwnHosts(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	bad := w.revisePort(waveEnv, "broken", "canary=h00")
	w.Settle()
	fix := w.revisePort(waveEnv, "81", "")
	w.expectRevision(bad, model.RevisionOpen, "h00(failed)", "h01")
	w.expectRevision(fix, model.RevisionOpen, "", "h00 h01")
	w.expectPosition("h00", "ahead "+bad, "behind "+fix)

	w.Settle()
	w.expectRevision(bad, model.RevisionReleased, "h00 h01", "")
	w.play([]exchange{{"POST", bad + "/_revert", "", 409, "was edited again"}})
}

func TestRevertOfRevisionRestoresValuesInWaves(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	edit := w.revisePort(waveEnv, "81", "")
	w.Settle()
	w.TakeWaves()

	revert := w.revise("POST", edit+"/_revert?batch=1", "")
	w.expectRevision(edit, model.RevisionReverted, "h00 h01", "")
	w.Settle()
	w.ExpectWaves(1, 1)
	w.ExpectFiles("h01", "listen 81;", "listen 80;")
	w.expectRevision(edit, model.RevisionReverted, "", "")
	w.expectDiff("", revert, "deleted setting port of environment Dev")

	// This revision changes no machine, so it has no rollout.
	unused := w.revise("POST", inAcme+"/settings/", `{"key": "unused", "value": "1"}`)
	w.revise("POST", unused+"/_revert", "")
	w.play([]exchange{{"GET", inAcme + "/settings/unused", "", 404, ""}})

	// An action on a selection has one revision for all its hosts.
	action := w.revise("POST", runOnHosts, `{"q": "h*", "action": "set", "key": "port", "value": "83"}`)
	w.expectRevision(action, model.RevisionOpen, "", "h00 h01")
	w.Settle()
	w.expectRevision(action, model.RevisionReleased, "h00 h01", "")
	w.revise("POST", action+"/_revert", "")
	w.Settle()
	w.ExpectFiles("h01", "listen 81;", "listen 80;", "listen 83;", "listen 80;")
}

func TestRevisionsFollowPermissions(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.user("hana", "users", "acme/Dev/h00")
	w.user("rita", "readonly", "acme")
	w.join("rita", model.GroupNoAccess, "acme/Dev/h01")
	own := w.revisePort(waveEnv+"/hosts/h00", "81", "")
	hidden := w.revisePort(waveEnv+"/hosts/h01/applications/web", "82", "")
	shared := w.revise("POST", inAcme+"/hostgroups/", `{"name": "all"}`)
	template := w.revise("PUT", inAcme+"/applications/web", `{"packages": [{"name": "curl"}]}`)
	w.Settle()
	w.revise("DELETE", waveEnv+"/hosts/h01/applications/web", "")
	w.Settle()

	for _, c := range []struct {
		who, method, path string
		status            int
	}{
		{"hana", "GET", own + "/diff", 200},
		{"hana", "GET", hidden, 404},
		{"hana", "GET", shared, 404},
		{"hana", "GET", template + "/diff", 404},
		{"hana", "POST", template + "/_revert", 404},
		{"rita", "GET", hidden + "/diff", 404},
		{"rita", "GET", template + "/diff", 200},
		{"rita", "POST", own + "/_revert", 403},
		{"rita", "POST", shared + "/_revert", 403},
		{"hana", "POST", own + "/_revert", 200},
	} {
		if a := w.act(c.who, c.method, c.path, ""); a.status != c.status {
			t.Errorf("%s: %s %s: %d %s, want %d", c.who, c.method, c.path, a.status, a.body, c.status)
		}
	}

	if doc := fetch[model.RevisionDetails](w.site, "rita", template); doc.Have.Count != 1 || doc.MayRevert {
		t.Errorf("rita sees %s", model.ToJSON(doc))
	}

	// One revision can change objects that the caller may read and others.
	w.revisePort(waveEnv+"/hosts/h00/applications/web", "83", "")
	w.revise("POST", waveEnv+"/hosts/h01/applications/", `{"application": "web"}`)
	both := w.revise("POST", inAcme+"/_apply", string(model.ToJSON(map[string]any{
		"site": "shop",
		"writes": []any{
			map[string]any{"method": "PUT", "path": waveEnv + "/hosts/h00", "body": map[string]any{"labels": names{"a": "1"}}},
			map[string]any{"method": "PUT", "path": waveEnv + "/hosts/h01", "body": map[string]any{"labels": names{"b": "2"}}},
		},
	})))

	w.expectDiff("", both, "host h00", "host h01")
	w.expectDiff("hana", both, "host h00")
	if a := w.act("hana", "POST", both+"/_revert", ""); a.status != 403 {
		t.Errorf("hana reverts another host's labels: %d %s", a.status, a.body)
	}

	for _, who := range []string{"hana", "rita"} {
		if text := w.wholeHistory(who); strings.Contains(text, "h01") || strings.Contains(text, `\"82\"`) {
			t.Errorf("%s learns about the hidden host:\n%s", who, text)
		}
	}
}

// wholeHistory returns all that a user can read about the organization's revisions.
func (s *site) wholeHistory(who string) string {
	s.t.Helper()
	list := fetch[spec.List[model.Revision]](s, who, revisions)
	text := string(model.ToJSON(list))
	for _, rev := range list.Items {
		for _, suffix := range []string{"", "/diff"} {
			text += "\n" + string(fetch[json.RawMessage](s, who, revisions+strconv.Itoa(rev.Number)+suffix))
		}
	}

	return text
}

func TestNoRevisionShowsASecret(t *testing.T) {
	t.Parallel()
	const (
		apps  = inAcme + "/applications/"
		plain = `"schema": {"type": "string"}`
	)

	s := newSite(t).seed()
	s.user("rita", "readonly", "acme")
	for _, step := range [][3]string{
		// The setting's own schema makes it secret, as a whole or in part.
		{"POST", inAcme + "/settings/", `{"key": "own", "value": "s3cret-1", ` + secretText + `}`},
		{"PUT", inAcme + "/settings/own", `{"value": "s3cret-2", ` + secretText + `}`},
		{"DELETE", inAcme + "/settings/own", ""},
		{"POST", web1 + "/settings/", `{"key": "part", "value": {"pin": "s3cret-3"},
			"schema": {"type": "object", "properties": {"pin": {"secret": true}}}}`},

		// The value was stored in the clear by mistake, and is secret in the latest state.
		{"POST", waveEnv + "/settings/", `{"key": "late", "value": "s3cret-4"}`},
		{"PUT", waveEnv + "/settings/late", `{"value": "s3cret-4", ` + secretText + `}`},

		// The same, but only the revisions in between know that it was secret.
		{"POST", waveEnv + "/settings/", `{"key": "gone", "value": "s3cret-5"}`},
		{"PUT", waveEnv + "/settings/gone", `{"value": "s3cret-5", ` + secretText + `}`},
		{"DELETE", waveEnv + "/settings/gone", ""},

		// A parameter made the setting secret, and both are gone. The application has secrets of its own.
		{"POST", apps, `{"name": "db", "format": 2,
			"parameters": [{"key": "pw", "name": "pw", "value": "s3cret-6", ` + secretText + `},
				{"key": "token", "name": "token", "value": "s3cret-7", ` + plain + `}],
			"users": [{"name": "db", "password": "$6$s3cret-8"}],
			"resources": [{"collection": "git", "name": "code",
				"attributes": {"path": "/srv/code", "url": "https://example.com/x.git", "username": "u",
					"password": "${pw}s3cret-9"}}]}`},
		{"POST", inAcme + "/settings/", `{"key": "pw", "value": "s3cret-10"}`},
		{"PUT", apps + "db/parameters/token", `{"value": "s3cret-7", ` + secretText + `}`},
		{"DELETE", inAcme + "/settings/pw", ""},
		{"DELETE", apps + "db", ""},

		// A parameter makes the setting secret later.
		{"POST", inAcme + "/settings/", `{"key": "future", "value": "s3cret-11"}`},
		{"POST", apps + "web/parameters/", `{"key": "future", "name": "future", ` + secretText + `}`},

		{"POST", inAcme + "/settings/", `{"key": "public", "value": "visible"}`},
	} {
		s.revise(step[0], step[1], step[2])
	}

	for _, who := range []string{"rita", ""} {
		text := s.wholeHistory(who)
		if !strings.Contains(text, "+value: visible") || !strings.Contains(text, "/srv/code") {
			t.Fatalf("the history lacks the public values:\n%s", text)
		}

		for line := range strings.Lines(text) {
			if strings.Contains(line, "s3cret") || strings.Contains(line, state.Digest([]byte(`"s3cret-1"`))[:12]) {
				t.Errorf("%q learns a secret: %s", who, line)
			}
		}
	}
}

func TestRevertDoesNotUnmarkASecret(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	w.user("otto", "auditors", "acme")
	w.revisePort(waveEnv, "s3cret", "")
	setting := w.revise("PUT", waveEnv+"/settings/port", `{"value": "s3cret", `+secretText+`}`)
	w.revise("POST", inAcme+"/applications/web/parameters/", `{"key": "pin", "name": "pin", "value": "s3cret"}`)
	parameter := w.revise("PUT", inAcme+"/applications/web/parameters/pin", `{"value": "s3cret", `+secretText+`}`)
	for _, revision := range []string{parameter, setting} {
		if a := w.act("otto", "POST", revision+"/_revert", ""); a.status != 403 ||
			!strings.Contains(a.body, "would no longer be secret") {
			t.Errorf("otto reverts %s: %d %s", revision, a.status, a.body)
		}

		w.revise("POST", revision+"/_revert", "")
	}
}
