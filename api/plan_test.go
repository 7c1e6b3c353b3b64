package api_test

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

const (
	devSettings = waveEnv + "/settings/?no_delete=true"
	port8443    = `{"newOrUpdatedSettings": [{"key": "port", "value": "8443"}]}`
	motdApp     = `{"name": "motd", "format": 2, "parameters": [{"key": "pw", "generate": 16}],
		"files": [{"name": "motd", "path": "/etc/motd", "content": "reviewed at ${.now?long}"}, {"name": "pw", "path": "/etc/pw", "content": "${pw}"}]}`
	installMotd = `{"q": "name:h00,h01,h02", "action": "install", "application": "motd"}`
)

// plan returns the dry run of a request whose path has a query.
func (w *waveSite) plan(method, path, body string) (p model.Plan) {
	w.t.Helper()
	if a := w.raw(method, path+"&dry_run=true", body); json.Unmarshal([]byte(a.body), &p) != nil || p.ID == "" {
		w.t.Fatalf("%s %s has no plan: %d %s", method, path, a.status, a.body)
	}

	return p
}

// refused checks that a write gets 409 with a message and exactly these hosts, and writes nothing.
func (w *waveSite) refused(method, path, body, text string, hosts ...string) {
	w.t.Helper()
	before := w.db.Local().Index()
	var p spec.Problem
	a := w.raw(method, path, body)
	if json.Unmarshal([]byte(a.body), &p) != nil || a.status != 409 ||
		!strings.Contains(p.Error[0], text) || !slices.Equal(p.Error[1:], hosts) {
		w.t.Errorf("%s %s: %d %s, want %q and %q", method, path, a.status, a.body, text, hosts)
	}

	if w.db.Local().Index() != before {
		w.t.Errorf("%s %s has written", method, path)
	}
}

func (w *waveSite) editMotd(text string) {
	w.t.Helper()
	body, kind := form("file", text)
	w.write("POST", inAcme+"/applications/motd/files/motd/content", body, "Content-Type", kind)
}

func TestPlanRefusesAnEditAfterTheReview(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	bound := devSettings + "&plan=" + w.plan("PUT", devSettings, port8443).ID
	w.refused("PUT", bound, strings.Replace(port8443, "8443", "1", 1), "another request")
	w.refused("PUT", bound+"&batch=1", port8443, "another request")

	w.write("POST", waveEnv+"/hosts/h01/settings/", `{"key": "port", "value": "1"}`)
	w.refused("PUT", bound, port8443, "plan again")
	w.refused("PUT", bound+"&dry_run=true", port8443, "plan again")
	w.write("DELETE", waveEnv+"/hosts/h01/settings/port", "")
	w.Settle()

	bound = devSettings + "&plan=" + w.plan("PUT", devSettings, port8443).ID
	w.setTemplate("edited ${port}", "")
	w.refused("PUT", bound, port8443, "plan again")
}

func TestPlanHoldsAfterUnrelatedEditsAndForAnotherCaller(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.user("ann", "users", "acme/Dev")
	bound := devSettings + "&plan=" + w.plan("PUT", devSettings, port8443).ID
	w.write("POST", inAcme+"/settings/", `{"key": "other", "value": 1}`)
	w.write("POST", waveEnv+"/hosts/", `{"name": "empty"}`)
	w.write("PUT", inAcme+"/applications/web", `{"description": "edited"}`)
	w.write("PUT", waveEnv+"/hosts/h00/applications/web/services/nginx/_restart", "")
	w.Settle()
	if a := w.raw("PUT", bound+"&wait=false", strings.ReplaceAll(port8443, " ", ""), "Authorization",
		basicAuth("ann", "ann-password")); a.status != 200 {
		t.Fatalf("%d %s", a.status, a.body)
	}

	w.Settle()
	w.ExpectFiles("h01", "listen 8443;")
	w.refused("PUT", bound, port8443, "plan again")
}

func TestPlanCoversHostsThatItDoesNotShow(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 101)
	w.setTemplate("${port} ${_host.description}", "")
	w.Settle()
	shown := w.plan("PUT", devSettings, port8443)
	if last := shown.Hosts[len(shown.Hosts)-1].Host; shown.LeftOut != 1 || last != "h98" {
		t.Fatalf("the plan ends with %s, and leaves out %d", last, shown.LeftOut)
	}

	w.write("PUT", waveEnv+"/hosts/h99", `{"description": "edited"}`)
	w.refused("PUT", devSettings+"&plan="+shown.ID, port8443, "plan again")
	w.write("PUT", waveEnv+"/hosts/h99", `{"description": ""}`)
	w.Settle()
	w.expect(w.write("PUT", devSettings+"&plan="+shown.ID, port8443), "succeeded", hostCounts{Succeeded: 101})
}

func TestPlanOfADeletionCoversTheHostsInIt(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 0)
	const lab = inAcme + "/environments/Lab"
	w.write("POST", inAcme+"/environments/", `{"name": "Lab"}`)
	id := w.plan("DELETE", lab+"?", "").ID
	w.write("POST", lab+"/hosts/", `{"name": "late"}`)
	w.refused("DELETE", lab+"?plan="+id, "", "plan again")
}

func TestRefusalOfAPlanNamesNoHiddenHost(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.user("ann", "users", "acme/Dev")
	w.join("ann", "no access", "acme/Dev/h01")
	bound := devSettings + "&plan=" + w.plan("PUT", devSettings, port8443).ID
	w.setTemplate("edited ${port}", "")
	if a := w.raw("PUT", bound, port8443, "Authorization", basicAuth("ann", "ann-password")); a.status != 409 ||
		!strings.Contains(a.body, "plan again") || strings.Contains(a.body, "h01") {
		t.Errorf("%d %s", a.status, a.body)
	}
}

func TestInvalidPlanIsRefused(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	id := w.plan("PUT", devSettings, port8443).ID
	before := w.db.Local().Index()
	for _, query := range []string{
		"plan=", "plan=" + id[:12], "plan=" + id + "0", "plan=" + id + "&plan=" + id, "plan=" + strings.Repeat("z", len(id)),
	} {
		w.play([]exchange{{"PUT", devSettings + "&" + query, port8443, 400, "is not the id of a plan"}})
	}

	w.play([]exchange{{"POST", "/cluster/leave?plan=" + id, "", 400, "this request has no plan"}})
	if w.db.Local().Index() != before {
		t.Error("something was written")
	}
}

func TestEditBetweenReviewAndTurnStopsAnAction(t *testing.T) {
	t.Parallel()
	for _, waves := range []string{"?batch=1", "?batch=all"} {
		w := newWaveSite(t, 3)
		w.write("POST", inAcme+"/applications/", motdApp)
		at := w.write("POST", runOnHosts+waves+"&plan="+w.plan("POST", runOnHosts+waves, installMotd).ID, installMotd)
		stopped := hostCounts{Pending: 3}
		if waves == "?batch=1" {
			w.Lead()
			w.Work()
			stopped = hostCounts{Succeeded: 1, Pending: 2}
		}

		w.editMotd("edited")
		w.expect(at, "stopped", stopped)
		w.ExpectFiles("h01")
		w.play([]exchange{{"GET", at, "", 200, "something other than the plan has shown"}})
		w.refused("PUT", at+"/_resume", "", "--dry-run", []string{"Dev/h00", "Dev/h01", "Dev/h02"}[stopped.Succeeded:]...)

		reviewed := w.plan("PUT", at+"/_resume?", "")
		if text := string(model.ToJSON(reviewed)); reviewed.Count != stopped.Pending || !strings.Contains(text, "+edited") {
			t.Errorf("the plan of the resume: %s", text)
		}

		w.editMotd("edited again")
		w.refused("PUT", at+"/_resume?plan="+reviewed.ID, "", "plan again")
		w.write("PUT", at+"/_resume?plan="+w.plan("PUT", at+"/_resume?", "").ID, "")
		w.expect(at, "succeeded", hostCounts{Succeeded: 3})
		w.play([]exchange{{"GET", waveEnv + "/hosts/h02/applications/motd/files/motd", "", 200, "edited again"}})
	}
}

// The application has a generated secret and reads the time, so no two renderings are equal.
func TestUnrelatedEditDoesNotStopAnAction(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 3)
	w.write("POST", inAcme+"/applications/", motdApp)
	at := w.write("POST", runOnHosts+"?batch=1&plan="+w.plan("POST", runOnHosts+"?batch=1", installMotd).ID, installMotd)
	w.Lead()
	w.Work()
	w.setTemplate("edited ${port}", "")
	w.write("PUT", inAcme+"/applications/motd", `{"description": "edited"}`)
	w.expect(at, "succeeded", hostCounts{Succeeded: 3})
	secret := func(host string) string {
		return w.raw("GET", waveEnv+"/hosts/"+host+"/applications/motd/files/pw", "").body
	}
	a := secret("h00")
	b := secret("h01")
	if a == b || len(a) != 16 {
		t.Errorf("the hosts have the secrets %q and %q", a, b)
	}
}

func TestBoundActionOnHostsThatLinkToEachOtherDoesNotStopItself(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 2)
	w.setTemplate("${port} ${peer!}", "")
	w.write("POST", waveEnv+"/hosts/h01/settings/",
		`{"key": "peer", "link": "organizations/acme/environments/Dev/hosts/h00/settings/port", "value": "0"}`)
	w.Settle()
	const set = `{"q": "name:h00,h01", "action": "set", "key": "port", "value": "81"}`
	w.expect(w.write("POST", runOnHosts+"?batch=1&plan="+w.plan("POST", runOnHosts+"?batch=1", set).ID, set),
		"succeeded", hostCounts{Succeeded: 2})
}

// Each write refuses the plan of another request, and two of its dry runs have the same id.
func TestEveryWriteIsBoundByItsPlan(t *testing.T) {
	t.Parallel()
	s, routes := siteForEveryWrite(t)
	other := (&waveSite{site: s}).plan("PUT", devSettings, port8443).ID
	before := s.db.Local().Index()
	bound := 0
	for _, r := range routes {
		var p model.Plan
		if a := s.try(r); a.status != 200 || json.Unmarshal([]byte(a.body), &p) != nil || p.Untried != "" {
			if a := s.tryWith(r, "plan="+other); a.status/100 != 4 {
				t.Errorf("%s has no plan, and takes one: %d %s", r.Name, a.status, a.body)
			}

			continue
		}

		bound++
		if a := s.tryWith(r, "plan="+other); a.status != 409 || !strings.Contains(a.body, "another request") {
			t.Errorf("%s with the plan of another request: %d %s", r.Name, a.status, a.body)
		}

		if a := s.tryWith(r, "dry_run=true&plan="+p.ID); a.status != 200 {
			t.Errorf("%s with its own plan: %d %s", r.Name, a.status, a.body)
		}
	}

	if bound < 120 || s.db.Local().Index() != before {
		t.Errorf("%d writes have a plan; the index went from %d to %d", bound, before, s.db.Local().Index())
	}
}

func TestPlanOfAnOrchestrationCoversItsCommandsAndStopsForAnEdit(t *testing.T) {
	t.Parallel()
	const (
		roll = inAcme + "/orchestrations/bound"
		echo = `{"applicationsOperations": [{"position": 0, "action": "command", "argv": ["echo", "${_host.labels.tier}"]}]}`
	)
	w := newWaveSite(t, 2)
	for _, host := range w.Names {
		w.write("PUT", waveEnv+"/hosts/"+host, `{"labels": {"tier": "a"}}`)
	}

	w.write("POST", inAcme+"/orchestrations/", `{"name": "bound", "query": "app:web", `+echo[1:])
	run := roll + "/_run?plan=" + w.plan("PUT", roll+"/_run?", "").ID
	w.write("PUT", waveEnv+"/hosts/h01", `{"labels": {"tier": "b"}}`)
	w.refused("PUT", run, "", "plan again")
	w.write("PUT", roll, `{"applicationsOperations": [{"position": 0, "application": "web", "handler": "reload"}]}`)
	w.refused("PUT", run, "", "plan again")

	at := w.write("PUT", roll+"/_run?plan="+w.plan("PUT", roll+"/_run?", "").ID, "")
	w.Lead()
	w.write("POST", waveEnv+"/hosts/h01/settings/", `{"key": "port", "value": "1"}`)
	w.expect(at, "stopped", hostCounts{Succeeded: 1, Pending: 1})
	w.write("PUT", at+"/_resume?plan="+w.plan("PUT", at+"/_resume?", "").ID, "")
	w.expect(at, "succeeded", hostCounts{Succeeded: 2})
}

func TestPlanIDShowsThatASecretChangedButNotWhatATemplateDoesWithIt(t *testing.T) {
	t.Parallel()
	w := newWaveSite(t, 1)
	id := func(guess string) string {
		body := `{"files": [{"name": "f", "path": "/f", "content": "<#if tls_key[0] == '` + guess + `'>${toggle}</#if>"}]}`
		return w.plan("PUT", inAcme+"/applications/spy?parts=true", body).ID
	}

	w.write("POST", inAcme+"/applications/", `{"name": "spy", "format": 2}`)
	w.write("POST", waveEnv+"/hosts/h00/applications/", `{"application": "spy"}`)
	w.write("POST", waveEnv+"/settings/", `{"key": "tls_key", "value": "alpha", "schema": {"secret": true}}`)
	w.write("POST", waveEnv+"/settings/", `{"key": "toggle", "value": 1}`)
	for key, differs := range map[string]bool{"toggle": true, "tls_key": true, "unrelated": false} {
		right := id("a")
		wrong := id("b")
		w.write("PUT", devSettings,
			`{"newOrUpdatedSettings": [{"key": "`+key+`", "value": "another", "schema": {"secret": true}}]}`)
		a := id("a") != right
		b := id("b") != wrong
		if a != differs || b != differs {
			t.Errorf("after an edit of %s, the id of the right guess differs: %v, and of the wrong one: %v", key, a, b)
		}
	}
}
