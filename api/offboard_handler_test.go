package api_test

import (
	"encoding/json"
	"net/url"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const offboardBob = inAcme + "/members/bob/_offboard"

// estate is a site in which bob has one of everything that acts later.
type estate struct {
	gatedSite
	ownKey, heldKey, token, session, link, request, rollout string
}

func newEstate(t *testing.T) *estate {
	e := &estate{gatedSite: newKeySite(t, `{}`)}
	e.user("guest", "", "")
	e.join("bob", "shell-users", "acme/Dev/h01")
	e.ownKey = e.key("bob", "POST", "", `{"name": "own", "group": "admin"}`, 201)
	e.heldKey = e.key("admin", "POST", "", `{"name": "held", "group": "deployers", "holders": ["bob"]}`, 201)
	e.token = e.enrollToken("bob")
	e.ask("bob", "POST", inAcme+"/jobs/", minutelyJob, 201, `"owner":"bob"`)
	e.ask("bob", "POST", inAcme+"/webhooks/", eventHook, 201, `"owner":"bob"`)
	e.ask("bob", "POST", inAcme+"/notifications/", `{"channel": "chat", "name": "chat", "value": "{}"}`, 201, `"owner":"bob"`)
	e.ask("bob", "PUT", inAcme+"/groups/operators", `{"users": [{"username": "guest"}]}`, 200, `"invited":true`)
	e.ask("bob", "POST", inAcme+"/settings/", `{"key": "vault", "value": "s3cret", "schema": {"secret": true}}`, 201, "")
	e.ask("bob", "GET", inAcme+"/settings/vault", "", 200, "s3cret")
	e.ask("admin", "PUT", inAcme+"/webhooks/events", `{"description": "corrected"}`, 200, `"owner":"bob"`)

	var session model.Session
	e.Must(json.Unmarshal([]byte(e.ask("bob", "POST", "/account/sessions/", "{}", 201, "").body), &session))
	e.session = session.Token

	var link spec.FileLink
	created := e.ask("bob", "GET", waveEnv+"/hosts/h00/applications/web/files/site.conf/link", "", 200, "")
	e.Must(json.Unmarshal([]byte(created.body), &link))
	e.link = strings.TrimPrefix(link.URL, e.url)

	later := url.QueryEscape(e.db.Now().Add(time.Hour).Format(time.RFC3339))
	e.request = e.store("bob", "PUT", waveEnv+"/hosts/h00/applications/web/handler/reload/_run?at="+later, "", "")
	e.rollout = inAcme + "/rollouts/" + e.ask("bob", "PUT", portOf+"&batch=1", port("81"), 200, "").header.Get(spec.HeaderRollout)
	return e
}

// expectListed checks that a report names everything in the estate.
func (e *estate) expectListed(report model.Offboarding) {
	e.t.Helper()
	for _, want := range []string{
		"group: admin of the organization", "group: shell-users of Dev/h01", "login sessions: 1", "API key: own",
		"API key: held", "enrollment token: " + e.token, "workflow: minutely", "webhook: events", "notification channel: chat",
		"invitation: guest to operators", "one-time link: site.conf", "request: " + path.Base(e.request),
		"rollout: " + path.Base(e.rollout), "access key: acme", "unreleased edit: revision", "secret read: settings/vault",
		"secret set: settings/vault", "root on host: Dev/h02",
	} {
		isWanted := func(item model.OffboardingItem) bool { return strings.HasPrefix(item.Kind+": "+item.Name, want) }
		if !slices.ContainsFunc(report.Items, isWanted) {
			e.t.Errorf("the report lacks %q: %v", want, report.Items)
		}
	}
}

// expectCredentialsStopped checks that nothing of which bob could have a copy still works.
func (e *estate) expectCredentialsStopped() {
	e.t.Helper()
	e.ask(e.ownKey, "GET", waveEnv, "", 401, "")
	e.ask(e.heldKey, "GET", waveEnv, "", 401, "")
	if a := e.raw("GET", "/account", "", "Authorization", "", spec.HeaderJWT, e.session); a.status != 401 {
		e.t.Errorf("the session gets %d", a.status)
	}

	if e.tryEnroll(e.token) == nil {
		e.t.Error("the enrollment token works")
	}

	e.ask("ann", "GET", e.link, "", 404, "")
	if a := e.raw("PUT", "/account/invitations/acme/_accept", "", "Authorization", basicAuth("guest", "guest-password")); a.status != 403 && !strings.Contains(a.body, "no invitation") {
		e.t.Errorf("accepting the invitation gets %d %s", a.status, a.body)
	}

	e.settle()
	e.ExpectFiles("h02")
	e.ask("ann", "GET", e.rollout, "", 200, "resume the rollout to become its owner")
}

// settle is like Settle, but first lets the rollout see its owner's real permissions, which the fixture's runner ignores.
func (e *estate) settle() {
	e.t.Helper()
	_, err := rollout.Runner{Store: e.db}.Step(e.t.Context(), state.NewWatchSet())
	e.Must(err)
	e.Settle()
}

func (e *estate) planOf(method, path string) model.Offboarding {
	e.t.Helper()
	var plan model.Plan
	e.Must(json.Unmarshal([]byte(e.ask("admin", method, path+"?dry_run=true", "", 200, "offboarding").body), &plan))
	e.ask(e.ownKey, "GET", waveEnv, "", 200, "")
	return plan.Offboarding[0]
}

func (e *estate) offboard(query string) (report model.Offboarding) {
	e.t.Helper()
	e.Must(json.Unmarshal([]byte(e.ask("admin", "PUT", offboardBob+query, "", 200, "").body), &report))
	return report
}

func TestOffboardingListsAndStopsEverything(t *testing.T) {
	e := newEstate(t)
	accessKey := func() string {
		org, _ := state.Get[model.OrganizationRow](e.db.Local(), e.Org)
		return org.SecretKey
	}
	known := accessKey()

	e.expectListed(e.planOf("PUT", offboardBob))
	e.expectListed(e.offboard(""))
	e.expectCredentialsStopped()
	e.ask("bob", "GET", inAcme, "", 404, "")
	e.ask("ann", "GET", e.request, "", 200, `"state":"withdrawn"`)
	e.ask("ann", "GET", inAcme+"/webhooks/events", "", 200, `"paused":true,"owner":"bob","ownerProblem":"user bob was offboarded"`)
	if accessKey() == known {
		t.Error("the organization's access key is unchanged")
	}

	// Someone else can finish the rollout, and bob's return starts nothing again.
	e.ask("ann", "PUT", e.rollout+"/_resume", "", 200, "")
	e.settle()
	e.ExpectFiles("h02", "listen 81;")
	e.join("bob", "admin", "acme")
	e.ask("bob", "GET", inAcme, "", 200, "")
	e.expectError(e.tryJob(), "not scheduled")
}

func TestOffboardingTransfersWithNewSecrets(t *testing.T) {
	e := newEstate(t)
	e.ask("admin", "PUT", offboardBob+"?transfer_to=guest", "", 400, "not an active member")
	report := e.offboard("?transfer_to=ann")
	e.expectListed(report)
	e.expectCredentialsStopped()
	e.expectError(e.tryJob(), "")
	e.ask("ann", "GET", inAcme+"/webhooks/events", "", 200, `"owner":"ann"}`)

	if len(report.Keys) != 2 || report.Keys[0].Owner != "admin" || report.Keys[1].Owner != "ann" {
		t.Fatalf("the transferred keys are %+v", report.Keys)
	}

	e.ask(report.Keys[0].Token, "GET", waveEnv, "", 200, "")
	e.ask(report.Keys[1].Token, "GET", inAcme+"/groups/tree", "", 403, "") // ann is not an administrator
}

func TestDeletingAUserListsAndStopsEverything(t *testing.T) {
	e := newEstate(t)
	e.expectListed(e.planOf("DELETE", "/users/bob"))

	// A cluster administrator who is not in the organization learns only how many objects there are.
	e.user("operator", "", "")
	e.write("PUT", "/users/operator", `{"admin": true}`)
	if plan := e.ask("operator", "DELETE", "/users/bob?dry_run=true", "", 200, `"kind":"workflow"`); strings.Contains(plan.body, "minutely") {
		t.Errorf("the plan names a job: %s", plan.body)
	}

	e.expectWarning(e.ask("admin", "DELETE", "/users/bob", "", 204, ""), "API key own: revoked")
	e.expectCredentialsStopped()
	e.expectError(e.tryJob(), "not scheduled")
}

func TestDisablingAUserStopsEverythingUntilItIsEnabled(t *testing.T) {
	e := newEstate(t)
	e.ask("admin", "PUT", "/users/admin", `{"disabled": true}`, 409, "")
	e.write("PUT", "/users/bob", `{"disabled": true}`)
	e.ask("bob", "GET", "/account", "", 401, "account is disabled")
	e.expectCredentialsStopped()
	e.expectError(e.tryJob(), "user bob is disabled")
	e.ask("ann", "GET", inAcme+"/jobs/", "", 200, `"ownerProblem":"user bob is disabled"`)
	e.ask("admin", "GET", waveEnv+"/enrolltokens/", "", 200, `"owner":"bob","ownerProblem":"user bob is disabled"`)
	e.ask("admin", "PUT", offboardBob+"?dry_run=true", "", 200, `"kind":"root on host"`)

	e.write("PUT", "/users/bob", `{"disabled": false}`)
	e.ask("bob", "GET", "/account", "", 200, "")
	e.ask(e.ownKey, "GET", waveEnv, "", 200, "")
	e.ask("ann", "GET", e.link, "", 200, "")
	e.expectError(e.tryEnroll(e.token), "")
	e.expectError(e.tryJob(), "")
}

func TestDemotionStopsWhatNeedsTheLostPermissions(t *testing.T) {
	e := newEstate(t)
	e.demoteBob()
	e.expectError(e.tryJob(), "bob no longer has the operate permission")
	e.expectError(e.tryEnroll(e.token), "may no longer enroll")
	e.ask("ann", "GET", e.link, "", 404, "")
	e.ask("guest", "PUT", "/account/invitations/acme/_accept", "", 403, "bob can no longer invite you")
	e.ask("ann", "GET", inAcme+"/webhooks/events", "", 200, "bob no longer has the deploy permission")
	e.ask("ann", "PUT", inAcme+"/webhooks/events", `{}`, 200, `"owner":"ann"}`)
	e.settle()
	e.ExpectFiles("h02")
}

func TestOffboardingRevealsNoOtherAccounts(t *testing.T) {
	g := newKeySite(t, `{}`)
	g.user("stranger", "", "")
	g.ask("bob", "PUT", inAcme+"/groups/readonly", `{"users": [{"username": "stranger"}, {"username": "nobody"}]}`, 200, "")
	for _, name := range []string{"stranger", "nobody"} {
		g.ask("bob", "PUT", inAcme+"/members/"+name+"/_offboard", "", 404, "has no member")
	}

	g.ask("bob", "PUT", offboardBob, "", 409, "yourself")
	g.ask("ann", "PUT", offboardBob, "", 403, "")
}

func TestOffboardingOutlastsTheNextLoginAtTheProvider(t *testing.T) {
	g := newKeySite(t, `{}`)
	g.user("carol", "", "")
	g.join("oidc:developers", "deployers", "acme")
	logIn := func() {
		g.Do(func(tx *state.Tx) error {
			carol, _ := account.UserByName(tx, "carol")
			return account.RecordProviderLogin(tx, carol.ID, []string{"developers"})
		})
	}

	logIn()
	g.ask("carol", "GET", inAcme, "", 200, "")
	g.ask("bob", "PUT", inAcme+"/members/carol/_offboard", "", 200, "comes from the OpenID provider")
	logIn()
	g.ask("carol", "GET", inAcme, "", 404, "")
	g.ask("carol", "GET", "/organizations/", "", 200, `"count":0`)

	g.join("carol", "readonly", "acme")
	g.ask("carol", "PUT", portOf, port("81"), 200, "")
}
