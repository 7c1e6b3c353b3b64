package api_test

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	acmeKeys = inAcme + "/applicationkeys/"
	oneDay   = 24 * time.Hour

	minutelyJob = `{"name": "minutely", "cron": "* * * * *", "action": "REBUILD_HOST",
		"input": "organizations/acme/environments/Dev/hosts/h00"}`
	eventHook = `{"name": "events", "serverName": "example.org", "events": ["*"]}`
)

// newKeySite returns a gatedSite with the environments Dev and Side, in which bob is an administrator.
func newKeySite(t *testing.T, gates string) gatedSite {
	g := newGatedSite(t, 3, gates)
	g.join("bob", "admin", "acme")
	g.write("POST", inAcme+"/environments/", `{"name": "Side"}`)
	return g
}

// demoteBob leaves bob in the organization's group readonly.
func (g gatedSite) demoteBob() {
	g.t.Helper()
	g.write("PUT", inAcme+"/groups/admin", `{"users": [{"username": "admin"}]}`)
	g.write("PUT", inAcme+"/groups/users", `{"users": [{"username": "ann"}]}`)
	g.join("bob", "readonly", "acme")
}

// enrollToken returns the ID of a token for Dev that who creates.
func (g gatedSite) enrollToken(who string) string {
	g.t.Helper()
	var token spec.EnrollToken
	created := g.ask(who, "POST", waveEnv+"/enrolltokens/", `{"uses": 0, "expires": "8000h"}`, 201, "")
	g.Must(json.Unmarshal([]byte(created.body), &token))
	return token.ID
}

// tryEnroll returns the error that a machine would get with a token.
func (g gatedSite) tryEnroll(tokenID string) error {
	_, err := enrollment.Enroll(state.DryRun(g.db.Local(), ""), coretest.Enrollment(tokenID, "newcomer", "newcomer"))
	return err
}

// tryJob returns the error that minutelyJob would get when it is next due.
func (g gatedSite) tryJob() error {
	g.t.Helper()
	job, err := lookup.ByName[model.WorkflowRow](g.db.Local(), g.Org, "minutely")
	g.Must(err)
	if job.Schedule.Next.IsZero() {
		return errors.New("the job is not scheduled")
	}

	tx := state.DryRun(g.db.Local().WithTime(g.db.Now().Add(time.Minute)), "")
	return workflow.RunDue(tx, job.ID, api.ScheduleWorld(rollout.World{}, &fleet.Index{}))
}

// expectError fails unless err contains want. An empty want stands for no error.
func (g gatedSite) expectError(err error, want string) {
	g.t.Helper()
	if (err == nil) != (want == "") || (err != nil && !strings.Contains(err.Error(), want)) {
		g.t.Errorf("got the error %v, want %q", err, want)
	}
}

func (g gatedSite) expectWarning(a answer, want string) {
	g.t.Helper()
	if got := strings.Join(a.header.Values(spec.HeaderWarning), "\n"); !strings.Contains(got, want) {
		g.t.Errorf("got the warnings %q, want %q", got, want)
	}
}

func TestScopedKeySeesOnlyItsLevelExpiresAndShrinksWithItsOwner(t *testing.T) {
	g := newKeySite(t, `{}`)
	ci := g.key("bob", "POST", "",
		`{"name": "ci", "group": "deployers", "environment": "Dev", "expirationDate": "default"}`, 201)
	g.ask("ann", "GET", waveEnv, "", 200, `"isolated":true`)
	single := g.key("bob", "POST", "", `{"name": "single", "group": "users", "environment": "Dev", "host": "h00"}`, 201)
	g.ask(ci, "PUT", portOf, port("81"), 200, "")
	g.ask(ci, "GET", inAcme+"/environments/Side", "", 404, "")
	g.ask(ci, "GET", inAcme+"/settings/", "", 403, "")
	g.ask(single, "GET", waveEnv+"/hosts/h00", "", 200, "")
	g.ask(single, "GET", waveEnv+"/hosts/h01", "", 404, "")
	g.ask("ann", "GET", waveEnv+"/groups/deployers", "", 200, `"name":"ci"`)
	g.ask("ann", "GET", inAcme+"/groups/deployers", "", 200, `"applicationKeys":[]`)
	g.ask("bob", "PUT", acmeKeys+"ci", `{"environment": ""}`, 400, "cannot change")
	g.join("ann", "no access", "acme/Dev")
	g.ask("ann", "GET", acmeKeys, "", 200, `"count":0`)

	g.demoteBob()
	g.ask(ci, "GET", waveEnv, "", 200, "")
	g.ask(ci, "PUT", portOf, port("82"), 403, "")
	g.ask("admin", "GET", acmeKeys+"ci", "", 200, "limited to the permissions of its owner bob")

	ci = g.key("admin", "PUT", "ci/_reset", "", 200)
	g.Advance(80 * oneDay)
	g.expectWarning(g.ask(ci, "PUT", portOf, port("82"), 200, ""), "API key ci expires at")
	g.expectWarning(g.ask(ci, "PUT", portOf+"&dry_run=true", port("83"), 200, ""), "API key ci expires at")
	g.expectWarning(g.ask(ci, "GET", inAcme+"/hosts/", "", 200, ""), "API key ci expires at")
	g.Advance(10 * oneDay)
	g.ask(ci, "GET", waveEnv, "", 401, "key ci expired")
}

func TestOrganizationLimitsTheLifetimeOfKeys(t *testing.T) {
	g := newKeySite(t, `{}`)
	older := g.key("bob", "POST", "", `{"name": "older", "group": "admin"}`, 201)
	g.ask("bob", "PUT", inAcme, `{"maxKeyLifetime": "soon"}`, 400, "such as 90d")
	g.ask("bob", "PUT", inAcme, `{"maxKeyLifetime": "30d"}`, 200, `"maxKeyLifetime":"30d"`)
	g.ask(older, "PUT", inAcme, `{"maxKeyLifetime": ""}`, 403, "log in as a person")
	for _, expires := range []string{"31d", "never"} {
		g.ask("bob", "POST", acmeKeys, `{"name": "k", "group": "users", "expirationDate": "`+expires+`"}`, 400, "must expire by")
	}

	standard := g.key("bob", "POST", "", `{"name": "standard", "group": "users", "expirationDate": "default"}`, 201)
	g.Advance(29 * oneDay)
	older = g.key(older, "PUT", "older/_reset", "", 200)
	g.Advance(oneDay)
	g.ask(older, "GET", waveEnv, "", 401, "expired")
	g.ask(standard, "GET", waveEnv, "", 401, "expired")
	g.ask("bob", "PUT", acmeKeys+"standard", `{"expirationDate": "1d"}`, 400, "must expire by")
	g.ask(g.key("bob", "PUT", "standard/_reset?expires=default", "", 200), "GET", waveEnv, "", 200, "")
}

func TestNothingThatAKeyCreatesExceedsOrOutlivesIt(t *testing.T) {
	g := newKeySite(t, `{}`)
	g.key("admin", "POST", "", `{"name": "lasting", "group": "admin"}`, 201)
	brief := g.key("bob", "POST", "", `{"name": "brief", "group": "admin", "expirationDate": "1d"}`, 201)
	child := g.key(brief, "POST", "", `{"name": "child", "group": "admin", "expirationDate": "never"}`, 201)
	token := g.enrollToken(child)
	g.ask(child, "POST", inAcme+"/jobs/", minutelyJob, 201, `"owner":"key child"`)
	g.ask(child, "POST", inAcme+"/webhooks/", eventHook, 201, `"owner":"key child"`)

	g.ask(brief, "PUT", acmeKeys+"brief", `{"expirationDate": "never"}`, 403, "its own expiration date")
	g.ask(brief, "PUT", acmeKeys+"brief/_reset?expires=never", "", 403, "its own expiration date")
	g.ask(child, "PUT", acmeKeys+"brief", `{"expirationDate": "never"}`, 403, "only change itself")
	g.ask(brief, "PUT", acmeKeys+"lasting/_reset", "", 403, "only change itself")
	g.ask(brief, "DELETE", acmeKeys+"child?transfer_to=lasting", "", 403, "cannot transfer")
	g.ask(brief, "PUT", inAcme+"/members/admin/_offboard?transfer_to=bob", "", 403, "cannot transfer")
	g.expectError(g.tryEnroll(token), "")
	g.expectError(g.tryJob(), "")

	g.Advance(oneDay)
	g.ask(child, "GET", waveEnv, "", 401, "expired")
	g.expectError(g.tryEnroll(token), "may no longer enroll")
	g.expectError(g.tryJob(), "key child expired")
	g.ask("ann", "GET", inAcme+"/webhooks/", "", 200, `"ownerProblem":"key child expired`)

	g.expectWarning(g.ask("bob", "DELETE", acmeKeys+"brief", "", 204, ""), "workflow minutely: stopped until someone saves it")
	g.ask("bob", "GET", acmeKeys+"child", "", 404, "")
	g.expectError(g.tryEnroll(token), "unknown enrollment token")
}

func TestRotatingAKeyKeepsItsJobsAndWebhooks(t *testing.T) {
	g := newKeySite(t, `{}`)
	ci := g.key("bob", "POST", "", `{"name": "ci", "group": "deployers"}`, 201)
	g.ask(ci, "POST", inAcme+"/jobs/", minutelyJob, 201, "")
	g.ask(ci, "POST", inAcme+"/webhooks/", eventHook, 201, "")
	g.key("admin", "PUT", "ci/_reset", "", 200)
	g.expectError(g.tryJob(), "")

	g.key("bob", "POST", "", `{"name": "next", "group": "deployers"}`, 201)
	g.ask("bob", "DELETE", acmeKeys+"ci?transfer_to=ci", "", 400, "would be deleted too")
	g.ask("bob", "DELETE", acmeKeys+"ci?transfer_to=next", "", 204, "")
	g.expectError(g.tryJob(), "")
	g.ask("ann", "GET", inAcme+"/webhooks/events", "", 200, `"owner":"key next"}`)
}

func TestResetDoesNotReviveTheTokensOfALimitedKey(t *testing.T) {
	g := newKeySite(t, `{}`)
	token := g.enrollToken(g.key("bob", "POST", "", `{"name": "ci", "group": "admin"}`, 201))
	g.demoteBob()
	g.key("admin", "PUT", "ci/_reset", "", 200)
	g.expectError(g.tryEnroll(token), "unknown enrollment token")
}

func TestTokenStopsWhenItWouldBypassANewGate(t *testing.T) {
	g := newKeySite(t, `{}`)
	ofDeployer := g.enrollToken("ann")
	ofAdministrator := g.enrollToken("bob")
	g.expectError(g.tryEnroll(ofDeployer), "")
	g.write("PUT", waveEnv, `{"gates": {"approvalAbove": 0}}`)
	g.expectError(g.tryEnroll(ofDeployer), "may no longer enroll")
	g.expectError(g.tryEnroll(ofAdministrator), "")
}

func TestKeyNeedsASecondPersonWhoNeverHeldIt(t *testing.T) {
	g := newKeySite(t, `{"approvalAbove": 0}`)
	g.user("carol", "users", "acme")
	g.user("dave", "users", "acme")
	g.user("outsider", "", "")
	g.ask("admin", "POST", acmeKeys, `{"name": "ci", "group": "admin", "holders": ["outsider"]}`, 400, "not an active member")
	g.key("admin", "POST", "", `{"name": "ci", "group": "admin", "holders": ["ann"]}`, 201)
	ci := g.key("bob", "PUT", "ci/_reset", "", 200)
	g.ask(ci, "PUT", portOf+"&emergency=outage", port("81"), 403, "cannot declare an emergency")

	request := g.store(g.key(ci, "POST", "", `{"name": "child", "group": "users"}`, 201), "PUT", portOf, port("81"), "")
	g.ask("bob", "PUT", acmeKeys+"ci", `{"holders": ["carol"]}`, 200, `"holders":["admin","ann","bob","carol"]`)
	for _, holder := range []string{"admin", "ann", "bob", "carol"} {
		g.ask(holder, "PUT", request+"/_approve", "", 403, "own or hold")
	}

	g.ask(ci, "PUT", request+"/_approve", "", 403, "key cannot approve")
	g.ask("dave", "PUT", request+"/_approve", "", 200, `"state":"done"`)

	// A holder cannot write a job with the key, and then approve someone else's run of it.
	g.ask(ci, "POST", inAcme+"/jobs/", minutelyJob, 201, "")
	run := g.store("dave", "PUT", inAcme+"/jobs/minutely/_run", "", "")
	g.ask("ann", "PUT", run+"/_approve", "", 403, "last to edit")
}

func TestDeployersHaveComodITsNameOnlyInItsDocuments(t *testing.T) {
	g := newKeySite(t, `{}`)
	g.ask("bob", "PUT", inAcme+"/groups/auditors", `{"name": "auditors", "users": [{"username": "guest"}]}`, 200, `"name":"auditors"`)
	g.ask("bob", "PUT", inAcme+"/groups/deployers",
		`{"name": "deployers", "users": [{"username": "guest"}, {"username": "ann"}]}`, 200, `"name":"auditors"`)
	g.ask("bob", "POST", acmeKeys, `{"name": "ci", "group": "deployers"}`, 201, `"group":"auditors"`)
	for _, path := range []string{"/invitations/", "/audit/", "/groups/nobody"} {
		if body := g.raw("GET", inAcme+path, "").body; strings.Contains(body, "auditors") || !strings.Contains(body, "deployers") {
			t.Errorf("%s: %s", path, body)
		}
	}
}
