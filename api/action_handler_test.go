package api_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const runOnHosts = inAcme + "/rollouts/_start"

// The actions are tested in core/change/rollout. This test checks that the routes reach them, in the caller's name.
func TestActionsAreStartedAndRevertedThroughTheirRoutes(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	start := func(query, fields string) string {
		t.Helper()
		at := w.write("POST", runOnHosts+query, `{"q": "h*", `+fields+`}`)
		w.expect(at, "succeeded", hostCounts{Succeeded: 2})
		return at
	}

	upgrade := start("?batch=1", `"action": "upgrade"`)
	w.ExpectWaves(1, 1)
	w.write("POST", inAcme+"/environments/", `{"name": "Prod"}`)
	move := start("", `"action": "move", "environment": "Prod"`)
	w.expect(w.write("PUT", move+"/_revert", ""), "succeeded", hostCounts{Succeeded: 2})
	start("", `"action": "pause", "for": "2h", "reason": "disks"`)
	w.play([]exchange{
		{"GET", waveEnv + "/hosts/h01", "", 200, `"reason":"disks","by":"admin"`},
		{"PUT", upgrade + "/_revert", "", 409, "does not change the desired state"},
	})
}

func TestActionsArePlannedAndCheckedFirst(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	before := w.db.Local().Index()
	set := `{"q": "*", "action": "set", "application": "web", "key": "port", "value": "81"}`
	w.play([]exchange{
		{"POST", runOnHosts + "?dry_run=true", set, 200, `"groups":[{"hosts":["Dev/h00","Dev/h01","Dev/h02"],"changes"`},
		{"POST", runOnHosts, `{"dry_run": true, ` + set[1:], 200,
			`"missed":[{"hosts":["Dev/web1"],"reason":"the application is not installed"`},
		{"POST", runOnHosts, `{"dry_run": true, "q": "name:h00,h0l", "action": "reapply"}`, 200,
			`"warnings":["name:h0l matches no host"]`},
		{"POST", runOnHosts + "?canary=web1", set, 400, "would be skipped"},
	})

	for body, want := range map[string]string{
		`{"action": "reapply"}`:                                                 "no hosts are selected",
		`{"q": "h0", "action": "reapply"}`:                                      "Dev/h02",
		`{"q": "name:h00,h0l", "action": "forget"}`:                             "name:h0l matches no host",
		`{"q": "-name:h00,h0l", "action": "forget"}`:                            "an exclusion",
		`{"q": "*", "action": "reapply", "batch": "1"}`:                         "parameters of the URL",
		`{"q": "x*", "action": "reapply"}`:                                      "no host matches",
		`{"q": "*", "action": "handler", "application": "web", "handler": "x"}`: "has no handler",
	} {
		w.play([]exchange{{"POST", runOnHosts, body, 400, want}})
	}

	if w.db.Local().Index() != before {
		t.Error("something was written")
	}
}

func TestActionsAndRolloutsRespectTheRightsAtEachHost(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	w.user("ann", "users", "acme/Dev/h00")
	w.join("ann", "readonly", "acme/Dev/h01")
	hidden := w.write("POST", runOnHosts, `{"hosts": ["h02"], "action": "set", "key": "tls_key", "value": "s3cret"}`)
	shared := w.setPort("81", "canary=h02")
	ask := func(method, path, body string, status int, want string) {
		t.Helper()
		a := w.raw(method, path, body, "Authorization", basicAuth("ann", "ann-password"))
		if a.status != status || !strings.Contains(a.body, want) || strings.Contains(a.body, "Dev/h02") {
			t.Errorf("%s %s: %d %s", method, path, a.status, a.body)
		}
	}

	ask("GET", hidden, "", 404, "")
	ask("PUT", hidden+"/_cancel", "", 404, "")
	ask("GET", inAcme+"/rollouts/", "", 200, `"count":1`)
	ask("GET", shared, "", 200, "that you may not see")
	ask("GET", shared+"/hosts/", "", 200, `"count":2`)
	ask("PUT", shared+"/_cancel", "", 403, "")
	ask("PUT", shared+"/_revert", "", 403, "")
	ask("POST", runOnHosts, `{"q": "*", "action": "reapply"}`, 403, "Dev/h01")
	ask("POST", runOnHosts, `{"hosts": ["h02"], "action": "reapply"}`, 400, "there is no host")
	ask("POST", runOnHosts, `{"q": "-name:h01", "action": "reapply"}`, 200, `"hosts":1`)
	w.write("POST", waveEnv+"/settings/", `{"key": "tls_key", "value": "s3cret"}`)
	w.write("POST", waveEnv+"/hosts/h02/applications/web/settings/", `{"key": "tls_key", "value": "s3cret"}`)
	w.Settle()
	for _, path := range []string{hidden, hidden + "/hosts/", inAcme + "/audit/", waveEnv + "/hosts/h02/timeline"} {
		if a := w.raw("GET", path, ""); a.status != 200 || strings.Contains(a.body, "s3cret") {
			t.Errorf("%s: %d %s", path, a.status, a.body)
		}
	}
}

func TestListOfChangesFiltersPagesAndForgets(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.setPort("81", "")
	w.Settle()
	w.Advance(48 * time.Hour)
	w.user("ann", "users", "acme")
	w.write("PUT", waveEnv+"/hosts/h00/compliance/_rebuild", "", "Authorization", basicAuth("ann", "ann-password"))
	w.Settle()
	open := w.setTemplate("other", "")
	const setting, rebuild, edit = "Change setting port of environment Dev", "Reapply the desired state on h00", "Edit file /etc/nginx/site.conf of application web"
	expect := func(query string, want ...string) (cursor string) {
		t.Helper()
		var page spec.List[model.Rollout]
		a := w.raw("GET", inAcme+"/rollouts/?"+query, "")
		if json.Unmarshal([]byte(a.body), &page) != nil ||
			!slices.EqualFunc(page.Items, want, func(ro model.Rollout, text string) bool {
				return ro.Description == text
			}) {
			t.Errorf("%s: %s, want %q", query, a.body, want)
		}

		return page.Cursor
	}

	expect("cursor="+expect("limit=2", edit, rebuild), setting)
	expect("actor=ann", rebuild)
	expect("until=24h", setting)
	expect("since=24h&state=succeeded", rebuild)
	expect("state=open", edit)
	w.play([]exchange{{"GET", waveEnv + "/hosts/h01/timeline?kind=edit", "", 200, setting + `: (none) -\u003e \"81\""`}})
	w.Advance(100 * 24 * time.Hour)
	if _, _, err := new(rollout.Cleaner).DeleteOld(t.Context(), w.db); err != nil {
		t.Fatal(err)
	}

	expect("", edit)
	w.play([]exchange{{"PUT", open + "/_revert", "", 409, "the revision has expired"}})
	if n := w.rowsLeft()["rollouthost"]; n != 2 {
		t.Errorf("%d hosts of rollouts are left, want 2", n)
	}
}

func TestActionsRepairDriftOfOneHostAfterItsPause(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	h := waveEnv + "/hosts/h00"
	w.update(func(tx *state.Tx) error { return putDrift(tx, w.IDs["h00"], `{"mode": "0644"}`, `{"mode": "0600"}`) })
	w.play([]exchange{
		{"PUT", h + "/_resume", "", 409, "muster machine resume"},
		{"PUT", h + "/_pause", `{"for": "1d"}`, 200, `"by":"admin"`},
		{"PUT", h + "/drift/applications/web/services/nginx/_reapply", "", 404, "no drift of"},
		{"PUT", h + "/drift/applications/web/files/site.conf/_reapply", "", 200, "paused by admin until"},
		{"PUT", h + "/drift/_reapply", "", 200, "Reapply applications/web/files/site.conf"},
	})

	w.Settle()
	w.ExpectFiles("h00")
	w.write("PUT", h+"/_resume", "")
	w.Settle()
	w.ExpectFiles("h00", "listen 80;", "listen 80;")
}

func TestRevertRevealsNoSecret(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.setTemplate("${tls_key}", "")
	for _, owner := range []string{waveEnv, waveEnv + "/hosts/h00"} {
		w.write("POST", owner+"/settings/", `{"key": "tls_key", "value": "s3cret"}`)
	}

	w.user("eve", "auditors", "acme")
	eve := []string{"Authorization", basicAuth("eve", "eve-password")}
	edit := w.write("DELETE", waveEnv+"/settings/tls_key", "", eve...)
	action := w.write("POST", runOnHosts, `{"q": "h*", "action": "unset", "key": "tls_key"}`, eve...)
	w.Settle()
	w.write("PUT", edit+"/_revert?dry_run=true", "", eve...)
	w.write("PUT", inAcme+"/applications/web/parameters/Key", `{"value": "plain", "schema": {"type": "string"}}`, eve...)
	if a := w.raw("PUT", action+"/_revert", "", eve...); a.status != 403 {
		t.Errorf("reverting the action: %d %s", a.status, a.body)
	}

	// The revision remembers that the value was secret, so the restored setting stays secret.
	w.Settle()
	shown := w.raw("PUT", edit+"/_revert?dry_run=true", "", eve...).body
	w.write("PUT", edit+"/_revert", "", eve...)
	w.Settle()
	for _, path := range []string{"/settings/tls_key", "/hosts/h01/applications/web/files/site.conf"} {
		shown += w.raw("GET", waveEnv+path, "", eve...).body
		w.play([]exchange{{"GET", waveEnv + path + "?obfuscate=false", "", 200, "s3cret"}})
	}

	if strings.Contains(shown, "s3cret") {
		t.Errorf("the revert reveals the secret: %s", shown)
	}
}

func TestRetiredHostIsDeletedAfterItsRollout(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.expect(w.write("PUT", waveEnv+"/hosts/h00/_retire", `{}`), "succeeded", model.RolloutCounts{Succeeded: 1})
	w.play([]exchange{
		{"GET", waveEnv + "/hosts/h00", "", 404, "h00"},
		{"GET", waveEnv + "/hosts/h01", "", 200, "h01"},
	})
}

func TestHostIsObservedAndManagedByRollouts(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	const host = waveEnv + "/hosts/h00"
	w.expect(w.write("PUT", host+"/_observe", ""), "succeeded", model.RolloutCounts{Succeeded: 1})
	w.play([]exchange{
		{"GET", host, "", 200, `"observed":true`},
		{"GET", inAcme + "/hosts/?q=mode:observed", "", 200, `"name":"h00"`},
	})

	w.expect(w.write("PUT", host+"/_manage", ""), "succeeded", model.RolloutCounts{Succeeded: 1})
	w.play([]exchange{{"GET", inAcme + "/hosts/?q=mode:observed", "", 200, `"total":0`}})
}

func TestPlanAsksABoundedSampleOfHosts(t *testing.T) {
	t.Parallel()
	agents := &fakeAgents{}
	w := newWaveSite(t, 102, withAgents(agents))
	p := w.plan("POST", inAcme+"/rollouts/_start?", `{"q": "name:h*", "action": "reapply"}`)
	if p.Count != 102 || p.Asked != 100 || agents.asked != 100 {
		t.Errorf("the plan says that it asked %d of %d hosts, and it asked %d", p.Asked, p.Count, agents.asked)
	}
}
