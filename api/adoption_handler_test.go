package api_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/fsm/model"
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
}

func newAnswerSite(t *testing.T) *answerSite {
	s := &answerSite{machine: &fakeAgents{files: map[string]string{}}}
	s.waveSite = newWaveSite(t, 2, func(c *api.Config) { c.Agents = s.machine })
	s.SetOnline("h00", true)
	s.write("POST", inAcme+"/notifications/", `{"channel": "mail", "value": "{\"to\": \"ops@example.org\"}",
		"notifiableViews": [{"actionType": "compError", "active": true}]}`)
	return s
}

func (s *answerSite) report(resource, observed string) {
	s.Report("h00", "web", resource, observed, model.Correction{})
}

func (s *answerSite) editSiteConf(content string) {
	s.machine.files["/etc/nginx/site.conf"] = content
	s.report("files/site.conf", `{"content": "sha256:`+state.Digest([]byte(content))+`"}`)
}

// propose returns the plan of an adoption, and the body that accepts it.
func (s *answerSite) propose(resource string) (model.Plan, string) {
	s.t.Helper()
	plan := s.plan("PUT", hostDrift+"_adopt?dry_run=true", fmt.Sprintf(`{"resource": %q}`, resource))
	return plan, fmt.Sprintf(`{"resource": %q, "proposal": %q}`, resource, plan.Adoption.Proposal)
}

// The rules of waivers and adoptions are tested in core/host/drift. The tests here check their routes and
// permissions.
func TestWaiversAreMadeListedAndRevoked(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.report("files/site.conf", `{"mode": "0600"}`)
	s.play([]exchange{
		{"PUT", hostDrift + "_waive", `{"resource": "site.conf", "until": "2001-01-01", "reason": "r"}`,
			400, "next ten years"},
		{"PUT", hostDrift + "_waive", `{"resource": "/etc/nginx/site.conf", "for": "2d", "reason": "an audit"}`,
			200, `"by":"admin"`},
		{"DELETE", compliance + "applications/web/files/site.conf", "", 409, "is waived"},
		{"PUT", hostDrift + "_reapply", "", 200, `"done":true`},
		{"GET", compliance, "", 200, `"sync":"WAIVED"`},
		{"GET", inAcme + "/drift/", "", 200, `"errors":0`},
	})

	s.report("files/site.conf", `{"mode": "0666"}`)
	s.play([]exchange{
		{"GET", inAcme + "/waivers/?limit=1", "", 200, `"exceeded":true`},
		{"PUT", hostDrift + "_revoke", siteConf, 200, ""},
		{"PUT", hostDrift + "_revoke", siteConf, 404, "no waiver"},
	})
}

func TestDriftIsListedWithItsCauseAndReapplied(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.report("files/site.conf", `{"mode": "0600"}`)
	s.play([]exchange{
		{"GET", inAcme + "/drift/", "", 200, `"likelyCause":"a login of root"`},
		{"PUT", hostDrift + "_reapply", "", 200, "Reapply"},
	})
}

func TestPlanOfAnAdoptionMasksSecrets(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.setTemplate("size 8;\nkey ${tls_key};\n", "")
	s.Settle()
	s.editSiteConf("size 9;\nkey s3cret-default;\n")
	plan, _ := s.propose("site.conf")
	if shown := string(model.ToJSON(plan)); strings.Contains(shown, "s3cret") ||
		!strings.Contains(plan.Adoption.Diff, "+size 9;") || plan.Count != 2 {
		t.Errorf("the plan is %s", shown)
	}
}

func TestAnswersFollowRightsAndEndWithTheirApplication(t *testing.T) {
	t.Parallel()
	s := newAnswerSite(t)
	s.user("local", "users", "acme/Dev")
	s.user("neighbor", "users", "acme/Dev/h01")
	s.user("architect", "authors", "acme")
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
	expect("architect", "PUT", propose, siteConf, "reads it from the machine")
	expect("architect", "PUT", propose, `{"resource": "nginx"}`, "cannot deploy to Dev")
	s.editSiteConf("listen 80;\nmore\n")
	expect("local", "PUT", propose, siteConf, "edits the application")

	s.write("PUT", hostDrift+"_waive", `{"resource": "nginx", "for": "1h", "reason": "r"}`)
	expect("local", "GET", inAcme+"/waivers/", "", `"count":1`)
	expect("neighbor", "GET", inAcme+"/waivers/", "", `"count":0`)

	s.report("packages/nginx", `{"installed": false}`)
	expect("local", "PUT", hostDrift+"_waive", `{"resource": "nginx", "for": "1h", "reason": "r"}`,
		"names several resources")
	s.write("DELETE", driftedHost+"/applications/web", "")
	if left := s.rowsLeft(); left["waiver"] > 0 {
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
	s.Report("h01", "web", "files/site.conf", `{"mode": "0666"}`, model.Correction{})
	s.write("PUT", waveEnv+"/hosts/h01/drift/_waive", `{"resource": "site.conf", "for": "1h", "reason": "r"}`)
	s.Report("h01", "web", "services/nginx", `{"running": false}`, model.Correction{})
	other := func() string {
		return s.raw("GET", waveEnv+"/hosts/h01/timeline", "").body + s.raw("GET", waveEnv+"/hosts/h01/compliance/", "").body
	}
	before := other()
	const resource = `, "resource": "applications/web/files/site.conf"`
	for _, action := range []string{
		`"waive", "for": "1h", "reason": "r"` + resource, `"revoke"` + resource,
		`"reapply-drift"`, `"pause", "for": "1h"`, `"resume"`,
	} {
		for _, c := range []struct {
			who, query, hosts string
			status            int
		}{
			{"ann", "?dry_run=true", `"q": "env:Dev"`, 200},
			{"ann", "", `"q": "env:Dev"`, 200},
			{"ann", "", `"hosts": ["` + s.IDs["h01"] + `"]`, 400},
			{"ann", "?canary=" + s.IDs["h01"], `"q": "*"`, 400},
			{"rita", "?dry_run=true", `"q": "name:h00"`, 403},
			{"outsider", "?dry_run=true", `"q": "*"`, 404},
		} {
			a := s.site.act(c.who, "POST", runOnHosts+c.query, `{`+c.hosts+`, "action": `+action+`}`)
			if a.status != c.status || strings.Contains(a.body, "h01") {
				t.Errorf("%+v, %s: %d %s", c, action, a.status, a.body)
			}

			s.Settle()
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
	s.Settle()

	// The second report exceeds the waiver, so the resource appears among both the waivers and the drift.
	s.report("files/site.conf", `{"mode": "0666"}`)
	s.write("PUT", hostDrift+"_waive", `{"resource": "site.conf", "for": "1h", "reason": "r"}`)
	s.Report("h00", "web", "files/site.conf", `{"mode": "0600"}`, model.Correction{
		Attempts: 5,
		GaveUp:   true,
		Error:    "bad key S3CRET-1",
	})

	s.report("services/nginx", `{"error": "status printed S3CRET-2"}`)
	for _, path := range []string{
		compliance, driftedHost + "/sync", driftedHost + "/enforcement", driftedHost + "/timeline",
		inAcme + "/drift/", inAcme + "/waivers/", inAcme + "/notification/", inAcme + "/events/?limit=1000",
	} {
		if a := s.site.act("rita", "GET", path, ""); a.status != 200 || strings.Contains(a.body, "S3CRET") {
			t.Errorf("%s: %d %.300s", path, a.status, a.body[max(strings.Index(a.body, "S3CRET")-100, 0):])
		}
	}

	if notices := string(model.ToJSON(state.List[model.Delivery](s.db.Local(), model.AllDeliveries))); strings.Contains(
		notices, "S3CRET") {
		t.Errorf("notices: %.300s", notices)
	}

	s.play([]exchange{
		{"GET", compliance, "", 200, `"error":"bad key S3CRET-1"`},
		{"GET", compliance, "", 200, `"error":"status printed S3CRET-2"`},
		{"GET", driftedHost + "/sync", "", 200, "after 5 attempts: bad key S3CRET-1"},
		{"GET", driftedHost + "/sync", "", 200, "cannot be checked: status printed S3CRET-2"},
	})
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
	s.play([]exchange{
		{"PUT", hostDrift + "_adopt", accept, 409, "review a new one"},
		{"PUT", hostDrift + "_adopt", siteConf, 400, "dry_run"},
	})

	_, accept = s.propose("site.conf")
	s.write("POST", inAcme+"/applications/web/lock", "")
	s.play([]exchange{{"PUT", hostDrift + "_adopt?dry_run=true", siteConf, 409, "locked"}})
	s.write("POST", inAcme+"/applications/web/unlock", "")
	s.play([]exchange{{"PUT", hostDrift + "_adopt", accept, 409, "review a new one"}})

	_, accept = s.propose("site.conf")
	adoption := s.write("PUT", hostDrift+"_adopt?batch=1", accept)
	if got := s.lastOf("acme").Message; !strings.Contains(got,
		"adopted the drift of applications/web/files/site.conf from h00") {
		t.Errorf("audit record: %s", got)
	}

	s.expect(adoption, model.RolloutSucceeded, model.RolloutCounts{Succeeded: 2})
	s.ExpectWaves(1, 1)
	s.play([]exchange{
		{"GET", inAcme + "/rollouts/", "", 200, "Adopt applications/web/files/site.conf"},
		{"GET", webTemplate, "", 200, "listen ${port};"},
	})

	s.write("PUT", adoption+"/_revert", "")
	s.Settle()
	s.ExpectFiles("h00", "listen 81;\n${tls_key}", "listen 80;")
	s.ExpectFiles("h01", "listen 80;\n${tls_key}", "listen 80;")
}
