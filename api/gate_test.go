package api_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

const (
	requests = inAcme + "/requests/"
	portOf   = waveEnv + "/settings/?no_delete=true"
)

// gatedSite is a waveSite with gates. ann and bob may change its hosts.
type gatedSite struct{ *waveSite }

func newGatedSite(t *testing.T, hosts int, gates string, change ...func(*api.Config)) gatedSite {
	t.Parallel()
	g := gatedSite{newWaveSite(t, hosts, change...)}
	g.user("ann", "users", "acme")
	g.user("bob", "users", "acme")
	g.write("PUT", waveEnv, `{"gates": `+gates+`}`)
	return g
}

func port(value string) string {
	return `{"newOrUpdatedSettings": [{"key": "port", "value": "` + value + `"}]}`
}

// ask sends a request that may be stored. who is the name of a user, or the token of a key.
func (g gatedSite) ask(who, method, path, body string, status int, want string) answer {
	g.t.Helper()
	headers := []string{"Prefer", spec.PreferAsync}
	if len(who) > 20 {
		headers = append(headers, "Authorization", "", spec.HeaderAppKey, who)
	} else if who != "admin" {
		headers = append(headers, "Authorization", basicAuth(who, who+"-password"))
	}

	a := g.raw(method, path, body, headers...)
	if a.status != status || !strings.Contains(a.body, want) {
		g.t.Fatalf("%.20s: %s %s: %d %s\nwant %d with %s", who, method, path, a.status, a.body, status, want)
	}

	return a
}

// store sends a write that must wait for a reason, and returns the path of its request.
func (g gatedSite) store(who, method, path, body, reason string) string {
	g.t.Helper()
	var req model.StoredRequest
	g.Must(json.Unmarshal([]byte(g.ask(who, method, path, body, 202, reason).body), &req))
	return requests + req.ID
}

// key returns the token of a key that who creates or resets.
func (g gatedSite) key(who, method, path, body string, status int) string {
	g.t.Helper()
	var key model.ApplicationKey
	g.Must(json.Unmarshal([]byte(g.ask(who, method, inAcme+"/applicationkeys/"+path, body, status, "token").body), &key))
	return key.Token
}

// lead runs the duty for stored requests on some nodes at once, until a request has a state.
func (g gatedSite) lead(nodes int, request string, want model.RequestState) {
	g.t.Helper()
	var wg sync.WaitGroup
	defer wg.Wait()

	ctx, cancel := context.WithCancel(g.t.Context())
	defer cancel()
	for range nodes {
		a, err := api.New(api.Config{Store: g.db, Log: newLog()})
		g.Must(err)
		wg.Go(func() { a.RunStoredRequests(ctx) })
	}

	poll.Until(g.t, request+" to be "+string(want), func() bool {
		row, ok := state.Get[model.StoredRequestRow](g.db.Local(),
			model.StoredRequestKey(g.Org, strings.TrimPrefix(request, requests)))
		return ok && row.State == want
	})
}

func TestEleventhSingleWriteNeedsApprovalOfAnotherPerson(t *testing.T) {
	g := newGatedSite(t, 12, `{"approvalAbove": 10}`)
	first := g.key("admin", "POST", "", `{"name": "first", "method": "TOKEN", "group": "admin"}`, 201)
	second := g.key(first, "POST", "", `{"name": "second", "method": "TOKEN", "group": "admin"}`, 201)
	single := func(host int) string { return fmt.Sprintf("%s/hosts/h%02d/settings/?no_delete=true", waveEnv, host) }
	for i := range 10 {
		g.ask([]string{"admin", first, second}[i%3], "PUT", single(i), port("81"), 200, "")
	}

	g.ask("admin", "PUT", single(0), port("82"), 200, "") // it is one of the ten
	g.ask("ann", "PUT", single(11), port("81"), 200, "")

	g.play([]exchange{
		{"PUT", single(10) + "&dry_run=true", port("81"), 200, `"gates":["environment Dev: a second person must approve`},
		{"PUT", single(10), port("81"), 409, "would change 11 hosts within an hour, and the limit is 10"},
		{"GET", requests, "", 200, `"count":0`},
	})

	request := g.store(second, "PUT", single(10), port("81"), "11 hosts")
	g.Settle()
	g.ExpectFiles("h10")
	g.ask("admin", "PUT", request+"/_approve", "", 403, "your own request")
	g.ask(first, "PUT", request+"/_approve", "", 403, "key cannot approve")
	g.user("rita", "readonly", "acme")
	g.ask("rita", "GET", request, "", 200, `"actions":[],"planError":"only a person who could make this write`)
	g.ask("rita", "PUT", request+"/_approve", "", 403, "do not allow changes")
	g.ask("rita", "PUT", request+"/_reject", "", 403, "")
	g.ask("bob", "GET", request, "", 200, `-listen 80;\n+listen 81;`)
	if a := g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`); a.header.Get(spec.HeaderRollout) == "" {
		t.Error("the approval names no rollout")
	}

	g.ask("ann", "PUT", request+"/_approve", "", 409, "its state is done")
	g.Settle()
	g.ExpectFiles("h10", "listen 81;")
	g.ask("admin", "GET", inAcme+"/audit/", "", 200, "approved by bob")

	g.Advance(time.Hour)
	g.ask("admin", "PUT", single(10), port("83"), 200, "")
}

func TestKeyCountsAsThePersonWhoResetIt(t *testing.T) {
	g := newGatedSite(t, 1, `{"approvalAbove": 0}`)
	g.join("ann", "admin", "acme")
	earlier := g.store(g.key("admin", "POST", "", `{"name": "ci", "method": "TOKEN", "group": "users"}`, 201),
		"PUT", portOf, port("82"), "")
	request := g.store(g.key("ann", "PUT", "ci/_reset", "", 200), "PUT", portOf, port("81"), "")
	g.ask("ann", "PUT", request+"/_approve", "", 403, "your own request")
	g.ask("bob", "PUT", earlier+"/_approve", "", 200, "a new secret from another person")
}

func TestStoredRequestRunsOnlyAsItWasShown(t *testing.T) {
	g := newGatedSite(t, 2, `{"approvalAbove": 0}`)
	edit := g.store("ann", "PUT", portOf, port("81"), "")
	later := g.store("ann", "PUT", portOf+"&at="+url.QueryEscape(g.db.Now().Add(time.Hour).Format(time.RFC3339)),
		port("82"), "to run at")
	g.ask("bob", "PUT", later+"/_approve", "", 200, `"state":"scheduled"`)
	g.setTemplate("port ${port};", "emergency=test")
	g.ask("bob", "GET", edit, "", 200, `"actions":["reject"],"planError":"the plan has changed`)
	g.ask("bob", "PUT", edit+"/_approve", "", 409, "the plan has changed")
	g.Advance(time.Hour)
	g.lead(1, later, model.RequestFailed)
	g.ask("ann", "GET", later, "", 200, "the plan has changed")

	g.write("POST", workflows, `{"name": "j", "hosts": "name:h00", "steps": [{"run": "#!/bin/sh\nuptime"}]}`)
	run := g.store("ann", "PUT", workflows+"j/_run", "", "")
	g.ask("bob", "GET", run, "", 200, `"script":"#!/bin/sh\nuptime"`)
	g.write("PUT", workflows+"j", `{"steps": [{"run": "#!/bin/sh\nhalt"}]}`)
	g.ask("bob", "PUT", run+"/_approve", "", 409, "")

	// The approver must have the right on all hosts, not only on those that the selector shows.
	all := g.store("ann", "POST", runOnHosts, `{"q": "h*", "action": "reapply"}`, "")
	g.join("bob", model.GroupNoAccess, "acme/Dev/h01")
	g.ask("bob", "PUT", all+"/_approve", "", 409, "")
	g.ask("bob", "PUT", all+"/_withdraw", "", 403, "only reject")
	g.ask("bob", "PUT", all+"/_reject?reason=not+today", "", 200, "rejected by bob: not today")
	g.ask("ann", "PUT", edit+"/_withdraw", "", 200, `"state":"withdrawn"`)
	g.Settle()
	g.ExpectFiles("h00", "port 80;")
}

func TestScheduledRequestRunsOnceWithTheRightsOfThatTime(t *testing.T) {
	g := newGatedSite(t, 2, `{}`)
	at := "at=" + url.QueryEscape(g.db.Now().Add(time.Hour).Format(time.RFC3339))
	handler := "/applications/web/handler/reload/_run?" + at
	once := g.store("ann", "PUT", waveEnv+"/hosts/h00"+handler, "", "to run at")
	lost := g.store("bob", "PUT", waveEnv+"/hosts/h01"+handler, "", "")
	body, kind := form("file", "s3cret ${port}")
	a := g.raw("POST", inAcme+"/applications/web/files/site.conf/content?"+at, body,
		"Content-Type", kind, "Prefer", spec.PreferAsync)
	_, err := state.Inspect(bytes.NewReader(g.db.Save(t)), func(r state.RawRow) error {
		if bytes.Contains(r.Value, []byte("s3cret ")) || bytes.Contains(r.Value, []byte(`"_run"`)) {
			return fmt.Errorf("table %s has a request in plaintext", r.Table)
		}

		return nil
	})
	if err != nil || a.status != 202 {
		t.Fatalf("%v: %d %s", err, a.status, a.body)
	}

	g.play([]exchange{
		{"PUT", portOf + "&" + at, port("81"), 409, "respond-async"},
		{"PUT", portOf + "&at=2020-01-01T00:00:00Z", port("81"), 400, "within the next 7 days"},
		{"PUT", portOf + "&at=soon", port("81"), 400, "specify a time like"},
		{"POST", "/users/?" + at, `{"username": "x"}`, 400, "only writes within an organization"},
		{"POST", inAcme + "/applicationkeys/?" + at, `{"name": "k", "group": "users"}`, 400, "cannot run later"},
	})

	g.join("bob", "readonly", "acme/Dev")
	g.Advance(time.Hour)
	var upload model.StoredRequest
	g.Must(json.Unmarshal([]byte(a.body), &upload))
	g.lead(3, requests+upload.ID, model.RequestDone)
	g.lead(3, once, model.RequestDone)
	g.lead(3, lost, model.RequestFailed)
	g.Settle()
	g.ExpectFiles("h00", "listen 80;", "s3cret 80")
	g.ExpectFiles("h01", "s3cret 80")
}

func TestStoredRequestsEndAndAreBounded(t *testing.T) {
	g := newGatedSite(t, 1, `{"approvalAbove": 0}`)
	old := g.store("ann", "PUT", portOf, port("81"), "")
	g.Advance(model.RequestLife)
	g.ask("bob", "PUT", old+"/_approve", "", 409, "its state is expired")
	g.lead(1, old, model.RequestExpired)

	restored := g.store("ann", "PUT", portOf, port("81"), "")
	g.db.Restore(t, g.db.Save(t))
	g.ask("bob", "PUT", restored+"/_approve", "", 409, "its state is failed")
	g.lead(1, restored, model.RequestFailed)

	for range 2 { // a repetition gets the same response
		if a := g.raw("PUT", portOf, port("81"), "Prefer", spec.PreferAsync,
			spec.HeaderIdempotencyKey, "0123456789abcdef"); a.status != 202 {
			t.Fatalf("%d %s", a.status, a.body)
		}
	}

	g.ask("bob", "GET", requests+"?state=open", "", 200, `"count":1`)
	for range 49 {
		_, err := g.admin.RebootHost(t.Context(), "acme", "Dev", "h00", model.HostAction{})
		if !errors.As(err, new(*client.StoredError)) {
			t.Fatalf("the client returns %v", err)
		}
	}

	g.ask("admin", "PUT", portOf, port("81"), 409, "50 of them are yours")
	g.store("ann", "PUT", portOf, port("81"), "")
}

func TestWeakeningAGateNeedsAnAdministratorAndApproval(t *testing.T) {
	const gates = `{"approvalAbove": 5, "maxHosts": "2", "windows": ["00:00-24:00"]}`
	g := newGatedSite(t, 1, gates)
	g.write("POST", inAcme+"/environments/", `{"name": "Open"}`)
	g.write("POST", inAcme+"/environments/", `{"name": "Empty", "gates": {"maxHosts": "1"}}`)
	g.ask("ann", "PUT", waveEnv, `{"gates": {"approvalAbove": 0}}`, 403, "only an administrator")
	g.ask("ann", "PUT", waveEnv, `{"description": "x", "gates": `+gates+`}`, 200, "")
	g.play([]exchange{
		{"PUT", waveEnv, `{"gates": {"windows": ["sat 2-6"]}}`, 400, "specify days, times and a time zone"},
		{"PUT", waveEnv, `{"gates": ` + strings.Replace(gates, "5", "6", 1) + `}`, 409, "weakens the gates"},
		{"PUT", waveEnv, `{"gates": null}`, 409, "weakens the gates"},
		{"POST", inAcme + "/_apply", `{"site": "s", "writes": [{"method": "PUT", "path": "` + waveEnv +
			`", "body": {"gates": {}}}]}`, 409, "weakens the gates"},
		{"DELETE", inAcme + "/environments/Empty", "", 409, "deletes the environment"},
		{"PUT", waveEnv + "/hosts/h00", `{"environment": "Open"}`, 409, "weaker gates"},
		{"POST", runOnHosts, `{"q": "h*", "action": "move", "environment": "Open"}`, 409, "weaker gates"},
		{"PUT", waveEnv, `{"gates": ` + strings.Replace(gates, "5", "4", 1) + `}`, 200, `"approvalAbove":4`},
	})

	request := g.store("admin", "PUT", waveEnv, `{"gates": {}}`, "to (no gates)")
	g.ask("bob", "PUT", request+"/_approve", "", 403, "only an administrator")
	g.join("bob", "admin", "acme/Dev")
	g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
	g.write("PUT", waveEnv+"/hosts/h00", `{"environment": "Open"}`)
}

func TestIndirectChangesNeedApproval(t *testing.T) {
	g := newGatedSite(t, 2, `{}`)
	g.write("POST", inAcme+"/environments/", `{"name": "Open"}`)
	g.write("POST", inAcme+"/environments/Open/hosts/", `{"name": "source", "settings": [{"key": "k", "value": "81"}]}`)
	g.write("POST", waveEnv+"/settings/",
		`{"key": "port", "link": "organizations/acme/environments/Open/hosts/source/settings/k"}`)
	g.write("POST", inAcme+"/applications/", `{"name": "cache", "packages": [{"name": "redis"}]}`)
	g.write("POST", inAcme+"/roles/", `{"name": "caches", "q": "label.cache:yes", "applications": ["cache"]}`)
	g.Settle()
	g.Failing = []string{"h00"}
	failed := g.write("POST", runOnHosts, `{"q": "h*", "action": "reapply"}`)
	g.Settle()
	g.write("PUT", waveEnv, `{"gates": {"approvalAbove": 0}}`)
	const approve = "a second person must approve"
	g.play([]exchange{
		{"PUT", inAcme + "/environments/Open/hosts/source/settings/k", `{"value": "82"}`, 409, approve},
		{"POST", runOnHosts, `{"q": "name:source", "action": "set", "key": "k", "value": "82"}`, 409, approve},
		{"PUT", waveEnv + "/hosts/h00/settings/?trigger_application_handler=false", port("83"), 409, approve},
		{"PUT", waveEnv + "/hosts/h00", `{"labels": {"cache": "yes"}}`, 409, approve},
		{"PUT", inAcme + "/roles/caches", `{"q": "h*"}`, 409, approve},
		{"POST", inAcme + "/_apply", `{"site": "s", "writes": [{"method": "PUT", "path": "` + waveEnv +
			`/hosts/h00/settings/", "body": ` + port("84") + `}]}`, 409, approve},
		{"PUT", failed + "/_retry", "", 409, approve},
		{"PUT", failed + "/_retry?host=h00", "", 409, approve},
		{"PUT", waveEnv + "/hosts/h00", `{"labels": {"rack": "7"}}`, 409, approve}, // a role may select it later
		{"PUT", waveEnv + "/hosts/h00", `{"description": "in rack 7"}`, 200, ""},
		{"POST", runOnHosts, `{"q": "h*", "action": "pause", "for": "1h"}`, 200, ""},
		{"POST", waveEnv + "/hosts/", `{"name": "new", "applications": ["web"]}`, 201, ""},
	})
}

// closedWindow returns gates whose window opens in about two hours, for one hour.
func closedWindow(now time.Time) string {
	from := now.UTC().Add(2 * time.Hour)
	return fmt.Sprintf(`{"windows": ["%s-%s"]}`, from.Format("15:04"), from.Add(time.Hour).Format("15:04"))
}

func TestEmergencyPassesTheWindowAndIsReported(t *testing.T) {
	g := newGatedSite(t, 2, closedWindow(time.Now()))
	g.write("POST", inAcme+"/notifications/", `{"channel": "ops", "value": "{\"webHookUrl\": \"https://chat.example.org/\"}",
		"notifiableViews": [{"actionType": "NOTIFY_ERROR", "active": true}]}`)
	a := g.ask("ann", "PUT", portOf, port("81"), 200, "")
	waiting := inAcme + "/rollouts/" + a.header.Get(spec.HeaderRollout)
	if warning := a.header.Get(spec.HeaderWarning); !strings.Contains(warning, "the next window opens at") {
		t.Errorf("the warning is %q", warning)
	}

	g.expect(waiting, "running", hostCounts{Pending: 2})
	g.ask("ann", "GET", waiting+"/hosts/", "", 200, "the next window opens at")

	restart := waveEnv + "/hosts/h00/applications/web/services/nginx/_restart?emergency="
	g.ask("ann", "PUT", restart+"outage", "", 403, "only an administrator")
	g.ask("admin", "PUT", restart, "", 400, "specify the reason")
	g.expect(g.write("PUT", restart+"outage+17", ""), "succeeded", hostCounts{Succeeded: 1})
	g.expect(waiting, "running", hostCounts{Pending: 2}) // the emergency takes nothing else past the window
	g.ExpectFiles("h00")
	g.ask("admin", "GET", inAcme+"/audit/", "", 200, "emergency: outage 17")
	hook := state.List[model.NotificationRow](g.db.Local(), model.ObjectsOf(g.Org))[0]
	if notices := string(model.ToJSON(state.List[model.Delivery](g.db.Local(),
		model.DeliveriesOf(hook.ID)))); !strings.Contains(notices, "outage 17") {
		t.Errorf("the channel gets %s", notices)
	}

	g.Advance(2 * time.Hour)
	g.expect(waiting, "succeeded", hostCounts{Succeeded: 2})
}

func TestFakeMachineIsStoppedOnlyInTheWindowAndWithinTheCap(t *testing.T) {
	g := newGatedSite(t, 0, strings.Replace(closedWindow(time.Now()), "{", `{"maxHosts": "1", `, 1), withMachines)
	g.machine("vm1", model.MachineRunning)
	g.machine("vm2", model.MachineRunning)
	g.play([]exchange{{"PUT", waveEnv + "/hosts/vm1/instance/_stop", "", 409, "the next window opens at"}})
	g.store("ann", "PUT", waveEnv+"/hosts/vm1/instance/_stop", "", `"state":"scheduled"`)
	g.Advance(2 * time.Hour)
	g.write("PUT", waveEnv+"/hosts/vm2/instance/_stop", "")
	g.play([]exchange{{
		"PUT", waveEnv + "/hosts/vm1/instance/_stop", "", 409, "the limit of hosts in progress (1) is reached",
	}})
}

func TestSessionOnFakeMachineNeedsApprovalAtZero(t *testing.T) {
	g := newGatedSite(t, 1, `{"approvalAbove": 1}`, withSessions(t))
	const ssh = waveEnv + "/hosts/h00/ssh"
	const mayOpen = 426 // all is checked, and only the WebSocket is missing
	g.ask("ann", "GET", ssh+"?account=root", "", mayOpen, "")
	g.write("PUT", waveEnv, `{"gates": {"approvalAbove": 0}}`)
	g.ask("ann", "GET", ssh+"?account=root", "", 403, "muster session request")
	g.ask("bob", "PUT", g.store("ann", "PUT", ssh+"/_request", "", "Allow sessions for an hour on Dev/h00")+"/_approve",
		"", 200, `"state":"done"`)
	g.ask("ann", "GET", ssh+"?account=root", "", mayOpen, "")
	g.ask("bob", "GET", ssh+"?account=root", "", 403, "needs approval")
	g.ask("ann", "GET", web1+"/terminal", "", 403, "needs approval")
	g.Advance(time.Hour)
	g.ask("ann", "GET", ssh+"?account=root", "", 403, "needs approval")
}

func TestScheduledJobWaitsForApproval(t *testing.T) {
	g := newGatedSite(t, 2, `{"approvalAbove": 1}`)
	g.write("POST", workflows, `{"name": "j", "schedule": "* * * * *", "steps": ["reapply"], "hosts": "name:h*"}`)
	job := state.List[model.WorkflowRow](g.db.Local(), model.ObjectsOf(g.Org))[0]
	for _, want := range []string{"it waits as request", "of an earlier run still waits"} {
		g.Advance(time.Minute)
		g.Do(func(tx *state.Tx) error {
			return workflow.RunDue(tx, job.ID, api.ScheduleWorld(g.Runner().World, &fleet.Index{}))
		})
		g.ask("bob", "GET", workflows+"j", "", 200, want)
	}

	g.Settle()
	g.ExpectFiles("h00")
	all, err := g.admin.ListStoredRequests(t.Context(), "acme")
	if err != nil || len(all) != 1 {
		t.Fatalf("%v, %v", all, err)
	}

	g.ask("admin", "PUT", requests+all[0].ID+"/_approve", "", 403, "your own request")
	g.ask("bob", "PUT", requests+all[0].ID+"/_approve", "", 200, `"state":"done"`)
	g.Settle()
	g.ExpectFiles("h00", "listen 80;")
}

func TestLargeWriteIsStoredAndKeepsTheCap(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: changes 70 hosts")
	}

	g := newGatedSite(t, 70, `{"approvalAbove": 69, "maxHosts": "40"}`)

	// The setting also reaches web1, which has no application yet.
	request := g.store("ann", "PUT", portOf, port("81"), `"hosts":71`)
	id := g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`).header.Get(spec.HeaderRollout)
	if g.Rollout(id).Unlisted == 0 {
		t.Error("the write has listed its hosts itself, so the test shows nothing new")
	}

	g.Settle()
	g.ExpectWaves(40, 30)
}

func TestStoredRequestIsHiddenFromOtherEnvironments(t *testing.T) {
	g := newGatedSite(t, 1, `{"approvalAbove": 0}`)
	g.write("POST", inAcme+"/environments/", `{"name": "Side"}`)
	g.write("POST", "/organizations/", `{"name": "rival"}`)
	g.user("sid", "admin", "acme/Side")
	request := g.store("ann", "PUT", portOf, port("81"), "")
	g.ask("sid", "GET", requests, "", 200, `"count":0`)
	for _, verb := range []string{"_approve", "_reject", "_withdraw"} {
		g.ask("sid", "PUT", request+"/"+verb, "", 404, "no such request")
		g.ask("admin", "PUT", strings.Replace(request, "acme", "rival", 1)+"/"+verb, "", 404, "no such request")
	}

	g.ask("sid", "GET", request, "", 404, "no such request")

	g.user("olga", "users", "acme")
	g.join("olga", model.GroupNoAccess, "acme/Dev")
	for query, status := range map[string]int{"": 202, "&dry_run=true": 200} {
		if a := g.ask("olga", "PUT", inAcme+"/settings/?no_delete=true"+query, port("82"), status,
			"cannot deploy to a hidden environment"); strings.Contains(a.body, "Dev") {
			t.Errorf("the response names a hidden environment: %s", a.body)
		}
	}
}

// seedRequest stores a write to web1 for tomorrow, and returns its id.
func (s *site) seedRequest() string {
	s.t.Helper()
	at := url.QueryEscape(s.db.Now().Add(24 * time.Hour).Format(time.RFC3339))
	var req model.StoredRequest
	if a := s.raw("PUT", web1+"?at="+at, described, "Prefer", spec.PreferAsync); json.Unmarshal([]byte(a.body),
		&req) != nil || a.status != 202 {
		s.t.Fatalf("store a request: %d %s", a.status, a.body)
	}

	return req.ID
}

func TestApprovalDoesNotCoverALaterPlan(t *testing.T) {
	g := newGatedSite(t, 1, `{"approvalAbove": 0}`)
	g.write("POST", inAcme+"/applications/", `{"name": "cache", "packages": [{"name": "redis"}]}`)
	request := g.store("ann", "POST", runOnHosts, `{"q": "h*", "action": "install", "application": "cache"}`, "")
	install := inAcme + "/rollouts/" + g.ask("bob", "PUT", request+"/_approve", "", 200, "").header.Get(spec.HeaderRollout)
	request = g.store("ann", "PUT", inAcme+"/applications/cache", `{"packages": [{"name": "miner"}]}`, "must approve")
	g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
	g.expect(install, "stopped", hostCounts{Pending: 1})
	request = g.store("ann", "PUT", install+"/_resume?plan="+g.plan("PUT", install+"/_resume?dry_run=true", "").ID,
		"", "must approve")
	g.ask("bob", "GET", request, "", 200, "miner")
	g.ask("bob", "PUT", request+"/_approve", "", 200, `"state":"done"`)
	g.expect(install, "succeeded", hostCounts{Succeeded: 1})
}
