package api_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	driftanswer "github.com/muster-hq/muster/fsm/rules/drift"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	driftedHost = waveEnv + "/hosts/h00"
	compliance  = driftedHost + "/compliance/"
	hostDrift   = driftedHost + "/drift/"
	siteConf    = `{"resource": "site.conf"}`
	webTemplate = inAcme + "/applications/web/files/site.conf/content"
)

// answerSite has the hosts h00, which drifts, and h01, and a channel for drift.
type answerSite struct {
	*waveSite
	machine *fakeAgents
	alerts  uint64
}

func newAnswerSite(t *testing.T) *answerSite {
	s := &answerSite{machine: &fakeAgents{files: map[string]string{}}}
	s.waveSite = newWaveSite(t, 2, func(c *api.Config) { c.Agents = s.machine })
	s.setOnline("h00", true)
	s.write("POST", inAcme+"/notifications/", `{"channel": "mail", "value": "{\"to\": \"ops@example.org\"}",
		"notifiableViews": [{"actionType": "compError", "active": true}]}`)
	return s
}

func (s *answerSite) report(resource, observed string) { s.reportIn("web", resource, observed) }

// reportIn records an alert of h00 for COLLECTION/NAME. Without observed values the resource is compliant.
func (s *answerSite) reportIn(application, resource, observed string) {
	s.alert("h00", application, resource, observed, model.Correction{})
}

func (s *answerSite) alert(host, application, resource, observed string, correction model.Correction) {
	s.alerts++
	kind, name, _ := strings.Cut(resource, "/")
	s.update(func(tx *state.Tx) error {
		app, _ := state.Find[model.ApplicationRow](tx, model.ObjectNamed(s.orgID("acme"), application))
		return agents.RecordAlert(tx, host, agents.Observation{
			Origin: model.Origin{Application: application, Type: kind, Name: name}, Collection: kind, Resource: app.Document.Resource(kind, name).Ref().Key,
			Cause: "a login of root", Correction: correction,
			Sequence: s.alerts, Compliant: observed == "", Expected: json.RawMessage(observed), Observed: json.RawMessage(observed),
		}, agents.ComplianceLimits{Errors: 1000, Bytes: 1 << 20})
	})
}

func (s *answerSite) editSiteConf(content string) {
	s.machine.files["/etc/nginx/site.conf"] = content
	s.report("files/site.conf", `{"content": "sha256:`+state.Digest([]byte(content))+`"}`)
}

// pass lets time pass, and runs the duty.
func (s *answerSite) pass(d time.Duration) {
	s.advance(d)
	if _, err := driftanswer.Step(s.t.Context(), s.db, state.NewWatchSet()); err != nil {
		s.t.Fatal(err)
	}
}

// expectHost checks the state of h00, how many of its resources are suspended, and how many notices were sent so far.
func (s *answerSite) expectHost(want model.HostState, suspended, notices int) {
	s.t.Helper()
	s.play([]exchange{{"GET", driftedHost, "", 200, `"state":"` + string(want)}})
	if got := agents.Suspensions(s.db.Local(), s.ids["h00"]); len(got) != suspended {
		s.t.Errorf("suspended: %v, want %d", got, suspended)
	}
	if got := state.List[model.Delivery](s.db.Local(), model.AllDeliveries); len(got) != notices {
		s.t.Errorf("notices: %s, want %d", model.ToJSON(got), notices)
	}
}

// propose returns the plan of an adoption, and the body that accepts it.
func (s *answerSite) propose(resource string) (model.Plan, string) {
	s.t.Helper()
	plan := s.plan("PUT", hostDrift+"_adopt?dry_run=true", fmt.Sprintf(`{"resource": %q}`, resource))
	return plan, fmt.Sprintf(`{"resource": %q, "proposal": %q}`, resource, plan.Adoption.Proposal)
}

func TestWaiverCoversOneDeviationUntilItExpires(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.report("files/site.conf", `{"mode": "0600"}`)
	s.play([]exchange{
		{"PUT", hostDrift + "_waive", `{"resource": "site.conf", "for": "1h", "reason": " "}`, 400, "reason is missing"},
		{"PUT", hostDrift + "_waive", `{"resource": "site.conf", "reason": "r"}`, 400, "needs one end"},
		{"PUT", hostDrift + "_waive", `{"resource": "site.conf", "until": "2001-01-01", "reason": "r"}`, 400, "next ten years"},
		{"PUT", hostDrift + "_waive", `{"resource": "nginx", "for": "1h", "reason": "r"}`, 404, "no compliance error"},
		{"PUT", hostDrift + "_waive", `{"resource": "/etc/nginx/site.conf", "for": "2d", "reason": "an audit"}`, 200, `"by":"admin"`},
		{"DELETE", compliance + "applications/web/files/site.conf", "", 409, "is waived"},
		{"PUT", hostDrift + "_reapply", "", 200, `"done":true`},
		{"GET", compliance, "", 200, `"sync":"WAIVED"`},
		{"GET", inAcme + "/drift/", "", 200, `"errors":0`},
	})
	s.report("files/site.conf", "")
	s.report("files/site.conf", `{"mode": "0600"}`)
	s.pass(47 * time.Hour)
	s.expectHost(model.HostReady, 1, 1)

	s.report("files/site.conf", `{"mode": "0666"}`)
	s.expectHost(model.HostError, 1, 2)
	s.play([]exchange{{"GET", inAcme + "/waivers/?limit=1", "", 200, `"exceeded":true`}})
	s.report("files/site.conf", `{"mode": "0600"}`)
	s.pass(time.Hour)
	s.expectHost(model.HostError, 0, 3)

	all := s.write("POST", inAcme+"/rollouts/_start", `{"q": "name:h0*", "action": "waive", "resource": "applications/web/files/site.conf",
		"for": "1d", "reason": "r", "any": true}`)
	s.expect(all, model.RolloutSucceeded, model.RolloutCounts{Succeeded: 1, Skipped: 1})
	s.report("files/site.conf", `{"owner": "bin"}`)
	s.expectHost(model.HostReady, 1, 3)
	s.play([]exchange{{"PUT", hostDrift + "_revoke", siteConf, 200, ""}, {"PUT", hostDrift + "_revoke", siteConf, 404, "no waiver"}})
	s.expectHost(model.HostError, 0, 4)
}

func TestQuestionIsRepeatedUntilItIsAnswered(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.report("files/site.conf", `{"mode": "0600"}`)
	s.play([]exchange{
		{"PUT", hostDrift + "_ask", `{"resource": "site.conf", "remind": "1s"}`, 400, "from 1m"},
		{"PUT", hostDrift + "_ask", `{"resource": "site.conf", "to": "ops", "message": "keep?", "remind": "1h"}`, 200, ""},
		{"GET", inAcme + "/questions/?to=dev", "", 200, `"count":0`},
	})
	s.write("DELETE", compliance, "")
	s.pass(time.Hour)
	s.pass(time.Minute)
	s.expectHost(model.HostError, 1, 3)
	events, _, err := state.Events(s.db.Local(), state.EventsStart(s.db.Local()), 10, func(e *state.Event) bool { return e.Kind == "question.updated" })
	if err != nil || len(events) != 1 || !strings.Contains(events[0].Note, "admin asks ops: keep?") {
		t.Errorf("events of reminders: %v, %v", events, err)
	}
	const all = inAcme + "/questions/?all=true"
	s.play([]exchange{
		{"GET", inAcme + "/questions/?to=ops", "", 200, `"reminders":1`},
		{"GET", driftedHost + "/sync", "", 200, "; admin asks ops: keep?; likely cause: a login of root"},
		{"GET", inAcme + "/drift/", "", 200, `"likelyCause":"a login of root"`},
		{"PUT", hostDrift + "_waive", `{"resource": "site.conf", "for": "1h", "reason": "r"}`, 200, ""},
		{"GET", all, "", 200, `"answer":"waive","answeredBy":"admin"`},
		{"GET", inAcme + "/questions/", "", 200, `"count":0`},
		{"PUT", hostDrift + "_ask", siteConf, 200, ""},
		{"PUT", hostDrift + "_reapply", "", 200, "Reapply"},
		{"GET", all, "", 200, `"answer":"reapply"`},
		{"PUT", hostDrift + "_ask", siteConf, 200, ""},
	})
	s.report("files/site.conf", "")
	s.play([]exchange{{"GET", all, "", 200, `"answer":"none"`}})
	s.pass(8 * 24 * time.Hour)
	s.play([]exchange{{"GET", all, "", 200, `"count":0`}})
}

func TestAnswersFollowRightsAndEndWithTheirApplication(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.user("local", "users", "acme/Dev")
	s.user("neighbour", "users", "acme/Dev/h01")
	s.user("architect", "architects", "acme")
	expect := func(who, method, path, body, want string) {
		t.Helper()
		if a := s.site.act(who, method, path, body); !strings.Contains(a.body, want) {
			t.Errorf("%s: %s: %d %s, want %s", who, path, a.status, a.body, want)
		}
	}
	const propose = hostDrift + "_adopt?dry_run=true"
	s.report("services/nginx", `{"running": false}`)
	s.editSiteConf("listen 81;\n")
	expect("local", "PUT", propose, siteConf, `"scope":"host"`)
	expect("architect", "PUT", propose, siteConf, "reads the file of the machine")
	expect("architect", "PUT", propose, `{"resource": "nginx"}`, "edits the host")
	s.editSiteConf("listen 80;\nmore\n")
	expect("local", "PUT", propose, siteConf, "edits the application")

	s.write("PUT", hostDrift+"_ask", siteConf)
	s.write("PUT", hostDrift+"_waive", `{"resource": "nginx", "for": "1h", "reason": "r"}`)
	for _, list := range []string{"/waivers/", "/questions/"} {
		expect("local", "GET", inAcme+list, "", `"count":1`)
		expect("neighbour", "GET", inAcme+list, "", `"count":0`)
	}
	s.report("packages/nginx", `{"installed": false}`)
	expect("local", "PUT", hostDrift+"_ask", `{"resource": "nginx"}`, "names several resources")
	s.write("DELETE", driftedHost+"/applications/web", "")
	if left := s.rowsLeft(); left["waiver"]+left["question"] > 0 {
		t.Errorf("rows are left: %v", left)
	}
}

func TestAnswersOnASelectionReachOnlyHostsOfTheCaller(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.user("ann", "users", "acme/Dev/h00")
	s.user("rita", "readonly", "acme")
	s.user("outsider", "", "")
	s.report("files/site.conf", `{"mode": "0600"}`)
	s.alert("h01", "web", "files/site.conf", `{"mode": "0666"}`, model.Correction{})
	s.write("PUT", waveEnv+"/hosts/h01/drift/_ask", siteConf)
	other := func() string {
		return s.raw("GET", waveEnv+"/hosts/h01/timeline", "").body + s.raw("GET", waveEnv+"/hosts/h01/compliance/", "").body
	}
	before := other()
	const resource = `, "resource": "applications/web/files/site.conf"`
	for _, action := range []string{
		`"ask"` + resource, `"waive", "for": "1h", "reason": "r"` + resource, `"revoke"` + resource, `"fix"`, `"pause", "for": "1h"`, `"resume"`,
	} {
		for _, c := range []struct {
			who, query, hosts string
			status            int
		}{
			{"ann", "?dry_run=true", `"q": "env:Dev"`, 200},
			{"ann", "", `"q": "env:Dev"`, 200},
			{"ann", "", `"hosts": ["` + s.ids["h01"] + `"]`, 400},
			{"ann", "?canary=" + s.ids["h01"], `"q": "*"`, 400},
			{"rita", "?dry_run=true", `"q": "name:h00"`, 403},
			{"outsider", "?dry_run=true", `"q": "*"`, 404},
		} {
			a := s.site.act(c.who, "POST", runOnHosts+c.query, `{`+c.hosts+`, "action": `+action+`}`)
			if a.status != c.status || strings.Contains(a.body, "h01") {
				t.Errorf("%+v, %s: %d %s", c, action, a.status, a.body)
			}
			s.settle()
		}
	}
	if after := other(); after != before {
		t.Errorf("h01 has changed from %s to %s", before, after)
	}
}

func TestDriftHidesOutputOfProgramsFromUsersWhoSeeNoSecrets(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.user("rita", "readonly", "acme")
	s.write("PUT", inAcme, `{"drift": "enforce"}`)
	s.setTemplate("key ${tls_key?upper_case};\n", "")
	s.settle()
	s.alert("h00", "web", "files/site.conf", `{"mode": "0600"}`, model.Correction{Attempts: 5, GaveUp: true, Error: "bad key S3CRET-1"})
	s.report("services/nginx", `{"error": "status printed S3CRET-2"}`)
	s.write("PUT", hostDrift+"_ask", siteConf)
	for _, path := range []string{
		compliance, driftedHost + "/sync", driftedHost + "/enforcement", driftedHost + "/timeline",
		inAcme + "/drift/", inAcme + "/questions/", inAcme + "/notification/", inAcme + "/events/?limit=1000",
	} {
		if a := s.site.act("rita", "GET", path, ""); a.status != 200 || strings.Contains(a.body, "S3CRET") {
			t.Errorf("%s: %d %.300s", path, a.status, a.body[max(strings.Index(a.body, "S3CRET")-100, 0):])
		}
	}
	if notices := string(model.ToJSON(state.List[model.Delivery](s.db.Local(), model.AllDeliveries))); strings.Contains(notices, "S3CRET") {
		t.Errorf("notices: %.300s", notices)
	}
	s.play([]exchange{
		{"GET", compliance, "", 200, `"error":"bad key S3CRET-1"`},
		{"GET", compliance, "", 200, `"error":"status printed S3CRET-2"`},
		{"GET", driftedHost + "/sync", "", 200, "after 5 attempts: bad key S3CRET-1"},
		{"GET", driftedHost + "/sync", "", 200, "cannot be checked: status printed S3CRET-2"},
	})
}

func TestWaiverFollowsItsResourceIntoAnotherApplication(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.write("POST", inAcme+"/applications/", `{"name": "proxy", "packages": [{"name": "nginx"}]}`)
	s.write("POST", driftedHost+"/applications/", `{"application": "proxy"}`)
	s.report("packages/nginx", `{"installed": false}`)
	s.write("PUT", hostDrift+"_waive", `{"resource": "packages/nginx", "for": "1h", "reason": "r"}`)
	s.reportIn("proxy", "packages/nginx", `{"installed": false}`)
	s.write("DELETE", driftedHost+"/applications/web", "")
	s.settle()
	s.expectHost(model.HostReady, 1, 1)
	s.pass(time.Hour)
	s.expectHost(model.HostError, 0, 2)
}

func TestQuestionFollowsItsResourceIntoAnotherApplication(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.write("POST", inAcme+"/applications/", `{"name": "proxy", "packages": [{"name": "nginx"}]}`)
	s.write("POST", driftedHost+"/applications/", `{"application": "proxy"}`)
	s.report("packages/nginx", `{"installed": false}`)
	s.write("PUT", hostDrift+"_ask", `{"resource": "packages/nginx"}`)
	s.reportIn("proxy", "packages/nginx", `{"installed": false}`)
	s.write("DELETE", driftedHost+"/applications/web", "")
	s.settle()
	s.play([]exchange{{"GET", inAcme + "/questions/", "", 200, `"count":1`}})
}

func TestAlertWithMalformedJSONLeavesItsHostReadable(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	for _, value := range []string{`{"a": 1, "a": 2}`, `"\ud800"`, "\"\xff\""} {
		s.report("files/site.conf", `{"mode": `+value+`}`)
		s.play([]exchange{{"GET", inAcme + "/hosts/", "", 200, ""}, {"GET", compliance, "", 200, "it differs"}})
	}
}

func TestAdoptionAppliesOnlyWhatWasReviewed(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.editSiteConf("listen 80;\nfirst\n")
	_, accept := s.propose("site.conf")
	s.machine.files["/etc/nginx/site.conf"] = "not reported yet"
	s.play([]exchange{{"PUT", hostDrift + "_adopt", accept, 409, "changed since the agent reported"}})
	s.editSiteConf("listen 81;\n${tls_key}\n")
	s.play([]exchange{{"PUT", hostDrift + "_adopt", accept, 409, "review a new one"}, {"PUT", hostDrift + "_adopt", siteConf, 400, "dry_run"}})
	_, accept = s.propose("site.conf")
	s.write("POST", inAcme+"/applications/web/lock", "")
	s.play([]exchange{{"PUT", hostDrift + "_adopt?dry_run=true", siteConf, 409, "locked"}})
	s.write("POST", inAcme+"/applications/web/unlock", "")
	s.play([]exchange{{"PUT", hostDrift + "_adopt", accept, 409, "review a new one"}})

	_, accept = s.propose("site.conf")
	adoption := s.write("PUT", hostDrift+"_adopt?batch=1", accept)
	if got := s.lastOf("acme").Message; !strings.Contains(got, "adopted the drift of applications/web/files/site.conf from h00") {
		t.Errorf("audit record: %s", got)
	}
	s.expect(adoption, model.RolloutSucceeded, model.RolloutCounts{Succeeded: 2})
	s.expectWaves(1, 1)
	s.play([]exchange{{"GET", inAcme + "/rollouts/", "", 200, "Adopt applications/web/files/site.conf"}, {"GET", webTemplate, "", 200, "listen ${port};"}})
	s.write("PUT", adoption+"/_revert", "")
	s.settle()
	s.expectFiles("h00", "listen 81;\n${tls_key}", "listen 80;")
	s.expectFiles("h01", "listen 80;\n${tls_key}", "listen 80;")
}

func TestAdoptedDriftIsNotEnforcedUntilItsChangeEnds(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.report("files/site.conf", `{"mode": "0600"}`)
	_, accept := s.propose("site.conf")
	adoption := s.write("PUT", hostDrift+"_adopt?canary=h01", accept)
	s.report("files/site.conf", `{"mode": "0600"}`)
	if got := agents.Suspensions(s.db.Local(), s.ids["h00"]); len(got) != 1 || got[0].ID != "/etc/nginx/site.conf" {
		t.Errorf("suspended before its wave: %v", got)
	}
	s.write("PUT", adoption+"/_cancel", "")
	s.settle()
	s.expectHost(model.HostError, 0, 1)
}

func TestAdoptionKeepsSecretsOut(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.setTemplate("size 8;\nkey ${tls_key};\n", "")
	s.settle()
	const same = "size 8;\nkey s3cret-default;\n"
	for _, content := range []string{"size 8;\nkey s3cret-new;\n", same + "copy s3cret-default\n", same + same, "\x00" + same} {
		s.editSiteConf(content)
		if a := s.raw("PUT", hostDrift+"_adopt?dry_run=true", siteConf); a.status != 409 || strings.Contains(a.body, "s3cret") {
			t.Errorf("%q: %d %s", content, a.status, a.body)
		}
	}
	s.editSiteConf("size 9;\nkey s3cret-default;\n")
	plan, accept := s.propose("site.conf")
	if text := string(model.ToJSON(plan)); strings.Contains(text, "s3cret") {
		t.Errorf("the plan has a secret: %s", text)
	}
	s.play([]exchange{{"PUT", hostDrift + "_adopt", accept, 200, ""}, {"GET", webTemplate, "", 200, "size 9;\nkey ${tls_key};\n"}})
}

func TestAdoptionOfEachKindOfResourceCanBeReverted(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.write("PUT", inAcme+"/applications/web", `{"users": [{"name": "www", "groups": ["adm"], "shell": "/bin/sh", "password": "$6$a$s3cret"}],
		"groups": [{"name": "www", "gid": 900}], "directories": [{"name": "data", "path": "/srv/data", "mode": "755"}],
		"repositories": [{"name": "own", "location": "http://example.org/a stable", "components": ["main"]}],
		"resources": [{"collection": "links", "name": "fixed", "attributes": {"path": "/a", "target": "b"}},
			{"collection": "links", "name": "port", "attributes": {"path": "/b", "target": "/run/${port}"}},
			{"collection": "ini", "name": "size", "attributes": {"path": "/c", "key": "size", "value": "1"}},
			{"collection": "git", "name": "code", "attributes": {"path": "/d", "url": "https://example.org/a", "password": "${tls_key}"}},
			{"collection": "timers", "name": "backup", "attributes": {"calendar": "daily", "command": ["true"]}},
			{"collection": "plugin.queue", "name": "mail", "attributes": {"size": 1}}]}`)
	s.settle()
	for _, c := range []struct {
		resource, observed, diff string
		hosts                    int
	}{
		{"files/site.conf", `{"mode": "0600", "owner": "bin"}`, `+  "owner": "bin"`, 2},
		{"directories/data", `{"mode": "0700"}`, `+  "mode": "0700"`, 2},
		{"users/www", `{"groups": [], "shell": "/bin/bash"}`, `-    "adm"`, 2},
		{"groups/www", `{"gid": 901}`, `+  "gid": 901`, 2},
		{"repos/own", `{"location": "http://example.org/b stable contrib"}`, `-    "main"`, 2},
		{"packages/nginx", `{"installed": false}`, `-  "name": "nginx"`, 2},
		{"packages/nginx", `{"version": "1.2", "hold": true}`, `+  "version": "1.2"`, 2},
		{"services/nginx", `{"running": false}`, "+enabled: false", 1},
		{"links/fixed", `{"target": "${tls_key}"}`, `"verbatim": true`, 2},
		{"links/fixed", `{"present": false}`, `"ensure": "absent"`, 2},
		{"links/port", `{"target": "/run/81"}`, `+port: "81"`, 1},
		{"ini/size", "{\"value\": \"1\u202e2\"}", "1<U+202E>2", 2},
		{"timers/backup", `{"running": false}`, `"enabled": false`, 2},
		{"plugin.queue/mail", `{"size": 2}`, `+    "size": 2`, 2},
	} {
		s.report(c.resource, c.observed)
		plan, accept := s.propose(c.resource)
		if diff := plan.Adoption.Diff; !strings.Contains(diff, c.diff) || strings.Contains(diff, "s3cret") || plan.Count != c.hosts {
			t.Errorf("%s: %d hosts, %s", c.resource, plan.Count, diff)
		}
		adoption := s.write("PUT", hostDrift+"_adopt", accept)
		s.settle()
		s.expect(s.write("PUT", adoption+"/_revert", ""), model.RolloutSucceeded, model.RolloutCounts{Succeeded: c.hosts})
	}
	for _, c := range []struct{ resource, observed, why string }{
		{"files/site.conf", `{"type": "link"}`, "cannot state"},
		{"files/site.conf", `{"mode": "rwx"}`, "would be invalid"},
		{"files/site.conf", `{"present": false}`, "handler"},
		{"files/site.conf", `{"error": "denied"}`, "not reported its values"},
		{"users/www", `{"passwordHash": "***"}`, "secret"},
		{"repos/own", `{"location": "http://me:word@example.org/b stable main"}`, "secret"},
		{"services/nginx", `{"enabled": false}`, "start or stop"},
		{"links/fixed", `{"path": "/etc/passwd"}`, "another resource"},
		{"ini/size", `{"present": false, "reason": "/c is writable"}`, "/c is writable"},
		{"ini/size", `{"validate": ["sh", "%s"]}`, "cannot state"},
		{"ini/size", `{"value": "caf\ufffd"}`, "UTF-8"},
		{"git/code", `{"url": "https://example.net/a"}`, "credentials"},
		{"git/code", `{"edits": ["a"]}`, "were edited"},
		{"plugin.queue/mail", `{"command": "sh"}`, "cannot state"},
	} {
		s.report(c.resource, c.observed)
		s.play([]exchange{{"PUT", hostDrift + "_adopt?dry_run=true", fmt.Sprintf(`{"resource": %q}`, c.resource), 409, c.why}})
	}
	s.write("PUT", hostDrift+"_ask", `{"resource": "/c"}`)
	s.setOnline("h00", false)
	s.play([]exchange{{"PUT", hostDrift + "_adopt?dry_run=true", `{"resource": "data"}`, 409, "offline"}})
}
