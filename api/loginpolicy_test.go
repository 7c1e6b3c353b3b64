package api_test

import (
	"context"
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"
	"golang.org/x/oauth2"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// loginSession sends requests with the headers of one way to log in.
type loginSession struct {
	s       *site
	headers []string
}

func (l loginSession) send(method, path, body string) answer {
	l.s.t.Helper()
	return l.s.raw(method, path, body, l.headers...)
}

// expect sends a request whose response must have a status and contain a string.
func (l loginSession) expect(status int, text, method, path, body string) answer {
	l.s.t.Helper()
	a := l.send(method, path, body)
	if a.status != status || !strings.Contains(a.body, text) {
		l.s.t.Errorf("%s %s %s:\n%d %s\nwant %d with %q", method, path, body, a.status, a.body, status, text)
	}

	return a
}

// stringField returns a string in a JSON response.
func (a answer) stringField(name string) string {
	var doc map[string]any
	_ = json.Unmarshal([]byte(a.body), &doc) // the caller notices an empty result
	text, _ := doc[name].(string)
	return text
}

func (s *site) withToken(user, token string) loginSession {
	return loginSession{s, []string{"Authorization", "", spec.HeaderJWT, token, spec.HeaderPassword, user + "-password"}}
}

// logIn opens a session with a user's password, and with a one-time code if the user has them.
func (s *site) logIn(clock *manualClock, user string) loginSession {
	s.t.Helper()
	headers := []string{"Authorization", basicAuth(user, user+"-password")}
	row, _ := account.UserByName(s.db.Local(), user)
	if _, hasCodes := account.TOTP(s.db.Local(), row.ID); hasCodes {
		clock.add(30 * time.Second)
		headers = append(headers, spec.HeaderTOTP, s.code(user, 0))
	}

	return s.withToken(user, s.do("POST", "/account/sessions/", `{"expires": "720h"}`, headers...).stringField("token"))
}

func (l loginSession) verifyCode(clock *manualClock, user string) {
	l.s.t.Helper()
	clock.add(30 * time.Second)
	l.expect(200, "", "POST", "/account/totp/_verify", `{"code": "`+l.s.code(user, 0)+`"}`)
}

// requireMFA makes pat an administrator of acme who has one-time codes, and lets pat require them from everyone.
func (s *site) requireMFA(clock *manualClock) loginSession {
	s.t.Helper()
	s.user("pat", "admin", "acme")
	s.totp("pat")
	pat := s.logIn(clock, "pat")
	pat.expect(200, `"mfa"`, "PUT", inAcme+"/login-policy", `{"login": "mfa"}`)
	return pat
}

func TestPasswordAloneOpensNothingUnderMFA(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	clock := s.clock()
	s.user("dana", "admin", "acme")
	basic := loginSession{s, []string{"Authorization", basicAuth("dana", "dana-password")}}
	basic.expect(403, "lock you out", "PUT", inAcme+"/login-policy", `{"login": "mfa"}`)
	session := s.logIn(clock, "dana")
	s.requireMFA(clock)

	for _, dana := range []loginSession{basic, session} {
		for _, route := range spec.Routes() {
			if !route.Built() || route.Public || !strings.HasPrefix(route.Pattern, "/organizations/{org}") {
				continue
			}

			params := map[string]string{}
			for _, param := range route.PathParams() {
				params[param.Name] = "x"
			}

			params["org"] = "acme"
			a := dana.send(route.Method, spec.Path(route.Pattern, params), "{}")
			if a.status != 403 || (!strings.Contains(a.body, "second factor") && !strings.Contains(a.body, "cluster admin")) {
				t.Errorf("%s: %d %s", route.Name, a.status, a.body)
			}
		}

		if a := dana.send("GET", "/organizations/", ""); strings.Contains(a.body, "acme") {
			t.Errorf("the list of organizations: %s", a.body)
		}

		dana.expect(200, `"rights":[],"unmetPolicies":[{"organization":"acme","login":"mfa"}]`, "GET", "/account", "")
		dana.expect(403, "second factor", "POST", "/account/totp", "")
		dana.expect(403, "second factor", "PUT", "/users/dana/password", `{"password": "the thief's password"}`)
	}

	// A session that is derived from a weak one is just as weak.
	b := s.browser()
	b.send("POST", "/login/code", session.send("POST", "/account/_signin_code", "").body)
	if a := b.send("GET", inAcme, ""); a.status != 403 || b.name() != "dana" {
		t.Errorf("a browser that the session signed in: %d %s", a.status, a.body)
	}

	// The password of a cluster administrator doesn't lead into the organization either.
	s.play([]exchange{
		{"PUT", "/users/pat/password", `{"password": "the thief's password"}`, 403, "second factor"},
		{"DELETE", "/users/pat/totp", "", 403, "second factor"},
		{"POST", "/users/dana/totp/_link", "", 403, "second factor"},
		{"POST", "/users/dana/identities/", `{"issuer": "https://op.example.org", "subject": "1"}`, 403, "second factor"},
	})
}

func TestInvitationNeedsTheLoginOfItsOrganization(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	clock := s.clock()
	s.user("dana", "", "")
	pat := s.requireMFA(clock)
	pat.expect(200, "invited", "PUT", inAcme+"/groups/users", `{"users": [{"username": "dana"}]}`)

	s.logIn(clock, "dana").expect(403, "one-time codes", "PUT", "/account/invitations/acme/_accept", "")
	s.totp("dana")
	dana := s.logIn(clock, "dana")
	dana.expect(200, "", "PUT", "/account/invitations/acme/_accept", "")
	dana.expect(200, "", "GET", web1, "")
}

func TestSensitiveRequestsNeedARecentLogin(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	clock := s.clock()
	s.do("POST", web1+"/applications/", `{"application": "web"}`)
	s.do("POST", inAcme+"/settings/", `{"key": "token", "value": "hunter2", "schema": {"type": "string", "secret": true}}`)
	s.do("POST", inAcme+"/environments/", `{"name": "Prod", "gates": {"approvalAbove": 0}}`)
	s.enrolledHost("acme", "Prod", "db1")
	held := s.do("PUT", inAcme+"/environments/Prod/hosts/db1/_run", `{"argv": ["true"]}`, "Prefer", spec.PreferAsync)
	pat := s.requireMFA(clock)

	const job = `{"name": "nightly", "action": "STOP_HOST", "input": "organizations/acme/environments/Dev/hosts/web1"}`
	sensitive := []exchange{
		{"GET", web1 + "/ssh?account=root", "", 409, "has no agent"},
		{"GET", web1 + "/ssh?account=root&consistency=stale", "", 409, "has no agent"},
		{"PUT", web1 + "/_run", `{"argv": ["id"]}`, 0, ""},
		{"PUT", web1 + "/_run?at=sat+02:00", `{"argv": ["id"]}`, 409, "to run at"},
		{"POST", inAcme + "/rollouts/_start", `{"q": "name:web1", "action": "command", "argv": ["id"]}`, 0, ""},
		{"POST", inAcme + "/rollouts/_start?check=id", `{"q": "name:web1", "action": "reapply"}`, 0, ""},
		{"POST", web1 + "/settings/?check=id", `{"key": "port", "value": "81"}`, 0, ""},
		{"POST", inAcme + "/jobs/", job, 0, ""},
		{"POST", inAcme + "/orchestrations/", `{"name": "roll"}`, 0, ""},
		{"PUT", inAcme + "/requests/" + held.stringField("id") + "/_approve", "", 0, ""},
		{"POST", inAcme + "/environments/?emergency=fire", `{"name": "Spare"}`, 0, ""},
		{"PUT", inAcme + "/environments/Prod?obfuscate=true", `{"gates": {"approvalAbove": 5}}`, 409, "weakens"},
		{"GET", inAcme + "/settings/token", "", 200, "hunter2"},
		{"GET", "/organizations/", "", 200, "hunter2"},
		{"PUT", inAcme + "/settings/token", `{}`, 200, "hunter2"},
		{"POST", inAcme + "/_share", `{"setting": "settings/token", "with": "Dev"}`, 0, ""},
		{"PUT", inAcme + "/environments/Dev/_isolate", "", 0, ""},
		{"PUT", inAcme + "/settings/token?obfuscate=true", `{"value": "x", "schema": {"secret": false}}`, 409, "approve"},
		{"PUT", inAcme + "/groups/users", `{"users": [{"username": "oidc:all"}]}`, 0, ""},
		{"POST", inAcme + "/applicationkeys/", `{"name": "ci", "group": "users"}`, 0, ""},
		{"PUT", inAcme + "/login-policy", `{"login": "any"}`, 0, ""},
	}

	clock.add(14 * time.Minute)
	pat.expect(200, "hunter2", "GET", inAcme+"/settings/token", "")

	clock.add(2 * time.Minute)
	for _, e := range sensitive {
		pat.expect(401, `"reauthenticate"`, e.method, e.path, e.body)
	}

	pat.expect(401, `"reauthenticate"`, "PUT", "/users/pat/password", `{"password": "another password"}`)
	pat.expect(200, "", "GET", inAcme+"/settings/token?obfuscate=true", "")
	pat.expect(200, "", "GET", inAcme+"/groups/", "")
	pat.expect(201, "", "POST", web1+"/settings/", `{"key": "other", "value": "1"}`)
	pat.expect(200, `"dryRun":true`, "PUT", web1+"/_run?dry_run=true", `{"argv": ["id"]}`)
	pat.expect(401, "not right", "POST", "/account/totp/_verify", `{"code": "abcdef"}`)
	poll.Until(t, "the wrong code is logged as a failed login", func() bool {
		return strings.Contains(s.log.String(), `"account":"pat"`)
	})
	pat.expect(401, `"reauthenticate"`, "GET", inAcme+"/settings/token", "")

	pat.verifyCode(clock, "pat")
	for _, e := range sensitive {
		if e.status != 0 {
			pat.expect(e.status, e.want, e.method, e.path, e.body)
		} else if a := pat.send(e.method, e.path, e.body); a.status/100 != 2 {
			t.Errorf("after the code, %s %s: %d %s", e.method, e.path, a.status, a.body)
		}
	}
}

func TestAPIKeysWorkUnderAPolicyButCannotChangeIt(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	clock := s.clock()
	pat := s.requireMFA(clock)
	token := pat.expect(201, "", "POST", inAcme+"/applicationkeys/", `{"name": "ci", "group": "admin"}`).stringField("token")
	key := loginSession{s, []string{"Authorization", "Bearer " + token}}

	clock.add(time.Hour)
	if a := key.send("PUT", web1+"/_run", `{"argv": ["id"]}`); a.status/100 != 2 {
		t.Errorf("a command: %d %s", a.status, a.body)
	}

	key.expect(403, "API key", "PUT", inAcme+"/login-policy", `{"login": "any"}`)
}

func TestEnrollmentLinkWorksOnceForItsUserAndSession(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	clock := s.clock()
	s.user("dana", "users", "acme")
	s.user("eve", "users", "acme")
	pat := s.requireMFA(clock)
	dana := s.logIn(clock, "dana")
	thief := s.logIn(clock, "dana")
	eve := s.logIn(clock, "eve")

	eve.expect(403, "only a cluster administrator", "POST", "/users/dana/totp/_link", "")
	pat.expect(403, "only a cluster administrator", "POST", "/users/nobody/totp/_link", "")
	pat.expect(403, "only a cluster administrator", "POST", "/users/admin/totp/_link", "")
	link := `{"token": "` + pat.expect(200, "", "POST", "/users/dana/totp/_link", "").stringField("token") + `"}`

	// There is no secret yet, so anyone could compute this code.
	thief.expect(409, "", "PUT", "/account/totp/_confirm", `{"code": "`+s.code("dana", 0)+`"}`)
	thief.expect(403, "", "POST", "/account/totp/_enroll", `{"token": "guess"}`)
	eve.expect(403, "another account", "POST", "/account/totp/_enroll", link)
	dana.expect(200, "otpauth", "POST", "/account/totp/_enroll", link)
	thief.expect(403, "was used", "POST", "/account/totp/_enroll", link)
	thief.expect(403, "was used", "POST", "/account/totp/_enroll", `{"token": ""}`)

	code := `{"code": "` + s.code("dana", 0) + `"}`
	thief.expect(403, "second factor", "PUT", "/account/totp/_confirm", code)
	dana.expect(200, "", "PUT", "/account/totp/_confirm", code)
	dana.expect(200, "", "GET", web1, "")
	thief.expect(401, "has ended", "GET", web1, "")

	link = `{"token": "` + pat.expect(200, "", "POST", "/users/eve/totp/_link", "").stringField("token") + `"}`
	clock.add(73 * time.Hour)
	eve.expect(403, "expired", "POST", "/account/totp/_enroll", link)
}

func TestAdministratorCannotHandOutASecondFactorForAnotherOrganization(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	clock := s.clock()
	s.do("POST", "/organizations/", `{"name": "other"}`)
	s.user("dana", "users", "acme")
	s.join("dana", "users", "other")
	s.user("eve", "admin", "other")
	s.totp("eve")
	eve := s.logIn(clock, "eve")
	eve.expect(200, "", "PUT", "/organizations/other/login-policy", `{"login": "mfa"}`)
	link := `{"token": "` + eve.expect(200, "", "POST", "/users/dana/totp/_link", "").stringField("token") + `"}`

	s.requireMFA(clock)
	eve.expect(403, "all of the user's", "POST", "/users/dana/totp/_link", "")
	s.logIn(clock, "dana").expect(403, "may no longer", "POST", "/account/totp/_enroll", link)
}

// alertMailbox collects the recipients and texts of emails.
type alertMailbox chan string

func (m alertMailbox) Send(_ context.Context, to, _, text string) error {
	m <- to + ": " + text
	return nil
}

func TestPolicyForClusterAdministrators(t *testing.T) {
	t.Parallel()
	mails := make(alertMailbox, 10)
	s := newSite(t, func(c *api.Config) { c.Login.Mail = mails }).seed()
	clock := s.clock()
	s.user("dana", "users", "acme")
	s.do("POST", "/users/", `{"username": "root", "password": "root-password", "admin": true, "email": "root@example.org"}`)
	s.totp("root")
	root := s.logIn(clock, "root")
	root.expect(409, "no OpenID provider", "PUT", "/login-policy", `{"login": "oidc"}`)
	root.expect(400, "not a cluster administrator", "PUT", "/login-policy", `{"login": "mfa", "emergencyAccount": "dana"}`)
	root.expect(200, "", "PUT", "/login-policy", `{"login": "mfa", "emergencyAccount": "root"}`)

	s.play([]exchange{
		{"GET", "/users/", "", 403, "second factor"},
		{"PUT", "/login-policy", `{"login": "any"}`, 403, "second factor"},
		{"POST", "/account/totp", "", 403, "second factor"},
		{"PUT", "/users/dana/password", `{"password": "the thief's password"}`, 403, ""},
		{"PUT", inAcme, `{"name": "renamed"}`, 403, "cluster administrator"},
		{"GET", web1, "", 200, ""},
	})

	clock.add(16 * time.Minute)
	root.expect(200, "", "GET", "/users/", "")
	root.expect(401, `"reauthenticate"`, "PUT", "/users/dana", `{"admin": true}`)
	root.expect(401, `"reauthenticate"`, "PUT", "/users/dana/password", `{"password": "another password"}`)
	root.verifyCode(clock, "root")
	root.expect(200, "", "PUT", "/users/dana", `{"admin": true}`)
	if len(mails) != 1 || !strings.Contains(<-mails, "root@example.org: Alert from Muster: the emergency account root") {
		t.Error("the use of the emergency account was not emailed once")
	}
}

// loginWith logs carl in with a token that has additional claims.
func (i tokenIssuer) loginWith(claims jwt.MapClaims) loginSession {
	i.s.t.Helper()
	a, b := i.login(func(all jwt.MapClaims) string {
		for name, value := range claims {
			all[name] = value
		}

		return i.sign(all)
	})
	if a.status != http.StatusFound {
		i.s.t.Fatalf("log in with %v: %d %s", claims, a.status, a.body)
	}

	return i.s.withToken("carl", b.cookies["muster_session"])
}

func TestProviderLoginCountsByItsClaims(t *testing.T) {
	t.Parallel()
	issuer := newTokenIssuer(t)
	s := issuer.s.seed()
	clock := s.clock()
	s.join("oidc:ops", "admin", "acme")
	s.requireMFA(clock)

	now := time.Now().Unix()
	for name, c := range map[string]struct {
		claims     jwt.MapClaims
		view, root int
	}{
		"a password at the provider": {jwt.MapClaims{"amr": []string{"pwd", "otp"}, "acr": "1", "auth_time": now}, 403, 403},
		"a configured amr":           {jwt.MapClaims{"amr": []string{"pwd", "hwk"}, "auth_time": now}, 200, 200},
		"a configured acr":           {jwt.MapClaims{"acr": "gold", "auth_time": now}, 200, 200},
		"an old auth_time":           {jwt.MapClaims{"acr": "gold", "auth_time": now - 16*60}, 200, 401},
		"no auth_time":               {jwt.MapClaims{"acr": "gold"}, 200, 401},
		"auth_time 0":                {jwt.MapClaims{"acr": "gold", "auth_time": 0}, 200, 401},
		"a future auth_time":         {jwt.MapClaims{"acr": "gold", "auth_time": now + 3600}, 200, 401},
	} {
		c.claims["groups"] = []string{"ops"}
		carl := issuer.loginWith(c.claims)
		view := carl.send("GET", web1, "").status
		root := carl.send("PUT", inAcme+"/groups/users", `{"users": []}`).status
		if view != c.view || root != c.root {
			t.Errorf("%s: a read has status %d and an access change %d, want %d and %d", name, view, root, c.view, c.root)
		}
	}

	address := s.browser().send("GET", "/login/oidc?recent=true", "").header.Get("Location")
	if !strings.Contains(address, "max_age=") {
		t.Errorf("a reauthentication doesn't send max_age: %s", address)
	}
}

func TestProviderGroupsAreReplacedAndExpire(t *testing.T) {
	t.Parallel()
	issuer := newTokenIssuer(t)
	s := issuer.s.seed()
	clock := s.clock()
	s.join("oidc:developers", "users", "acme")
	s.join("oidc:interns", "readonly", "acme/Dev")
	s.play([]exchange{{"PUT", inAcme + "/groups/authors", `{"users": [{"username": "oidc:"}]}`, 400, "specify a group"}})

	first := issuer.loginWith(jwt.MapClaims{"groups": []string{"developers"}})
	first.expect(200, "acme", "GET", "/organizations/", "")
	first.expect(409, "cannot have a password", "PUT", "/users/carl/password", `{"password": "a long password"}`)
	issuer.loginWith(nil)
	first.expect(404, "", "GET", inAcme, "")

	carl := issuer.loginWith(jwt.MapClaims{"groups": []string{"developers", "interns"}})
	verifier := oauth2.GenerateVerifier()
	approval := `{"challenge": "` + oauth2.S256ChallengeFromVerifier(verifier) + `"}`
	code := carl.expect(200, "", "POST", "/account/_cli_code", approval).stringField("code")
	request := `{"code": "` + code + `", "verifier": "` + verifier + `", "expires": "720h"}`
	cli := s.withToken("carl", carl.expect(201, "", "POST", "/login/token", request).stringField("token"))
	clock.add(11 * time.Hour)
	cli.expect(200, `"fromProvider":true`, "GET", "/account", "")
	clock.add(time.Hour)
	cli.expect(401, "has ended", "GET", "/account", "")
	carl.expect(401, "has ended", "GET", "/account", "")

	// Keys, jobs and everything else that acts later ask for the owner's grants.
	permissions := func() (org, dev model.Permissions) {
		r := s.db.Local()
		user, _ := account.UserByName(r, "carl")
		env := state.List[model.GroupRow](r, model.GroupsOfUser("oidc:interns"))[0].Owner
		grants := access.GrantsOf(r, model.Actor{UserID: user.ID}, env.OrgID)
		return grants.At("", ""), grants.At(env.ID, "")
	}

	s.join("carl", "operators", "acme")
	clock.add(29 * 24 * time.Hour)
	if org, dev := permissions(); !org.Has(model.PermShell) || dev != model.GroupPermissions(model.GroupReadonly) {
		t.Errorf("after 29 days: %v, and %v in Dev", org.List(), dev.List())
	}

	clock.add(24 * time.Hour)
	if org, dev := permissions(); org != model.GroupPermissions(model.GroupOperators) || dev.Has(model.PermOperate) {
		t.Errorf("after 30 days: %v, and %v in Dev", org.List(), dev.List())
	}
}

func TestLoginIsRefusedIfTheProviderWithholdsItsGroups(t *testing.T) {
	t.Parallel()
	issuer := newTokenIssuer(t)
	s := issuer.s.seed()
	carl := issuer.loginWith(jwt.MapClaims{"groups": []string{"contractors"}})
	s.join("carl", "users", "acme")
	s.join("oidc:contractors", "no access", "acme/Dev")
	carl.expect(404, "", "GET", web1, "")

	// Microsoft Entra ID sends this for a person who is in more than 200 groups.
	sources := map[string]any{"src1": map[string]string{"endpoint": "https://graph.example.org/getMemberObjects"}}
	a, _ := issuer.login(func(claims jwt.MapClaims) string {
		claims["_claim_sources"] = sources
		claims["_claim_names"] = map[string]string{"groups": "src1"}
		return issuer.sign(claims)
	})
	if a.status != 403 || !strings.Contains(a.body, "too many") {
		t.Errorf("the login: %d %s", a.status, a.body)
	}

	carl.expect(404, "", "GET", web1, "")
	issuer.loginWith(jwt.MapClaims{"_claim_names": map[string]string{"address": "src1"}, "_claim_sources": sources})
}

func TestOnlyTheEmergencyAccountMayUseAPasswordUnderOIDC(t *testing.T) {
	t.Parallel()
	issuer := newTokenIssuer(t)
	s := issuer.s.seed()
	clock := s.clock()
	s.join("oidc:ops", "admin", "acme")
	s.user("outsider", "", "")
	for _, name := range []string{"rescue", "dana"} {
		s.user(name, "admin", "acme")
		s.totp(name)
	}

	early := s.logIn(clock, "rescue")
	dana := s.logIn(clock, "dana")
	dana.expect(403, "lock you out", "PUT", inAcme+"/login-policy", `{"login": "oidc"}`)

	carl := issuer.loginWith(jwt.MapClaims{"groups": "ops", "auth_time": time.Now().Unix()})
	carl.expect(400, "not a member", "PUT", inAcme+"/login-policy", `{"login": "oidc", "emergencyAccount": "outsider"}`)
	carl.expect(400, "one-time codes", "PUT", inAcme+"/login-policy", `{"login": "oidc", "emergencyAccount": "admin"}`)
	carl.expect(200, "rescue", "PUT", inAcme+"/login-policy", `{"login": "oidc", "emergencyAccount": "rescue"}`)
	dana.expect(403, "OpenID provider", "GET", web1, "")
	dana.expect(403, "OpenID provider", "POST", "/account/identities/", "{}")
	early.expect(403, "OpenID provider", "GET", web1, "")

	rescue := s.logIn(clock, "rescue")
	rescue.expect(200, "", "GET", web1, "")
	rescue.verifyCode(clock, "rescue")
	for _, log := range []string{"/audit/", "/notification/"} {
		if a := carl.send("GET", inAcme+log, ""); strings.Count(a.body, "the emergency account rescue was used") != 2 {
			t.Errorf("%s doesn't report both uses: %s", log, a.body)
		}
	}

	clock.add(13 * time.Hour)
	rescue.expect(403, "OpenID provider", "GET", web1, "")
}

func TestCLICodeNeedsItsVerifierAndARecentLogin(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	clock := s.clock()
	pat := s.requireMFA(clock)
	guest := loginSession{s, []string{"Authorization", ""}}
	verifier := oauth2.GenerateVerifier()
	approval := `{"challenge": "` + oauth2.S256ChallengeFromVerifier(verifier) + `"}`
	redeem := func(code, verifier string) string { return `{"code": "` + code + `", "verifier": "` + verifier + `"}` }

	pat.expect(400, "challenge", "POST", "/account/_cli_code", `{"challenge": ""}`)
	code := pat.expect(200, "", "POST", "/account/_cli_code", approval).stringField("code")
	guest.expect(401, "", "POST", "/login/token", redeem(code, "guess"))
	guest.expect(401, "", "POST", "/login/code", `{"code": "`+code+`"}`)

	clock.add(4 * time.Minute)
	cli := s.withToken("pat", guest.expect(201, `"mfa":true`, "POST", "/login/token", redeem(code, verifier)).stringField("token"))
	guest.expect(401, "", "POST", "/login/token", redeem(code, verifier))
	cli.expect(200, "", "PUT", inAcme+"/groups/users", `{"users": []}`)

	// The new session is only 12 minutes old, but its authentication is 16.
	clock.add(12 * time.Minute)
	cli.expect(401, `"reauthenticate"`, "PUT", inAcme+"/groups/users", `{"users": []}`)
	pat.expect(401, `"reauthenticate"`, "POST", "/account/_cli_code", approval)
}

func TestProviderGroupThatDeploysToOneEnvironmentIsolatesIt(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.join("oidc:developers", model.GroupDeployers, "acme/Dev")
	s.play([]exchange{{"GET", inAcme + "/environments/Dev", "", 200, `"isolated":true`}})
}

func TestCombinedGroupsOfAPersonIsolateAnEnvironment(t *testing.T) {
	t.Parallel()
	for _, restricted := range []string{"oidc:interns", "carl"} {
		issuer := newTokenIssuer(t)
		s := issuer.s.seed()
		s.play([]exchange{{"POST", inAcme + "/environments/", `{"name": "Vault"}`, 201, ""}})
		s.join("oidc:staff", model.GroupDeployers, "acme")
		expectIsolated := func(want bool) {
			t.Helper()
			if got := strings.Contains(s.raw("GET", inAcme+"/environments/Dev", "").body, `"isolated":true`); got != want {
				t.Fatalf("with no access for %s, isolated is %t, want %t", restricted, got, want)
			}
		}

		issuer.loginWith(jwt.MapClaims{"groups": []string{"staff"}})
		expectIsolated(false)

		members := `{"users": [{"username": "` + restricted + `"}]}`
		s.play([]exchange{{"PUT", inAcme + "/environments/Vault/groups/no%20access", members, 200, ""}})
		expectIsolated(restricted == "carl")

		issuer.loginWith(jwt.MapClaims{"groups": []string{"staff", "interns"}})
		expectIsolated(true)

		// Another login doesn't overrule an administrator.
		s.play([]exchange{{"PUT", inAcme + "/environments/Dev/_unisolate", "", 204, ""}})
		issuer.loginWith(jwt.MapClaims{"groups": []string{"staff", "interns", "other"}})
		expectIsolated(false)
	}
}

// setProviderGroups records a login of a user at the provider.
func (s *site) setProviderGroups(name string, groups ...string) {
	s.t.Helper()
	err := s.db.Update(s.t.Context(), func(tx *state.Tx) error {
		user, err := account.UserByName(tx, name)
		if err != nil {
			return err
		}

		if err := account.RecordProviderLogin(tx, user.ID, groups); err != nil {
			return err
		}

		_, err = access.IsolateEnvironments(tx)
		return err
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

func TestGroupsThatWillExpireIsolateAnEnvironment(t *testing.T) {
	t.Parallel()
	for name, group := range map[string]string{"person": model.GroupDeployers, "key": model.GroupUsers} {
		s := newSite(t).seed()
		s.do("POST", inAcme+"/environments/", `{"name": "Vault"}`)
		s.user("carl", group, "acme")
		s.join("oidc:ops", group, "acme/Vault")

		// Carl may read all secrets anyway, but the other holders of his key may not.
		if name == "key" {
			err := s.db.Update(t.Context(), func(tx *state.Tx) error {
				org, _ := lookup.OrganizationByName(tx, "acme")
				carl, _ := account.UserByName(tx, "carl")
				key := model.ApplicationKey{Name: "ci", Group: model.GroupDeployers}
				_, err := account.CreateApplicationKey(tx, org.ID, key, model.Actor{UserID: carl.ID})
				return err
			})
			if err != nil {
				t.Fatal(err)
			}
		}

		// Once the group has expired, Carl can deploy to Dev but not to Vault.
		s.setProviderGroups("carl", "ops")
		if a := s.raw("GET", inAcme+"/environments/Dev", ""); !strings.Contains(a.body, `"isolated":true`) {
			t.Errorf("%s: Dev is not isolated", name)
		}
	}
}

func TestProviderGroupRestrictsOnlyNewWaysToLogIn(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	clock := s.clock()
	s.user("dana", "", "")
	s.setProviderGroups("dana", "staff")
	s.join("oidc:staff", model.GroupUsers, "acme")
	s.requireMFA(clock)

	// The next login at the provider would restore the group, and the codes of a thief would then satisfy the policy.
	clock.add(account.ProviderGroupsLife)
	s.logIn(clock, "dana").expect(403, "second factor", "POST", "/account/totp", "")

	// Dana has never agreed to join acme, so it must not keep her from replacing a leaked password.
	s.setProviderGroups("dana", "staff")
	dana := s.logIn(clock, "dana")
	dana.expect(403, "second factor", "POST", "/account/totp", "")
	dana.expect(200, "", "PUT", "/users/dana/password", `{"password": "another long password"}`)
}

func TestChangingOneTimeCodesEndsOtherSessions(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	clock := s.clock()
	s.user("dana", "users", "acme")
	dana := s.logIn(clock, "dana")
	thief := s.logIn(clock, "dana")

	dana.expect(200, "", "POST", "/account/totp", "")
	dana.expect(200, "", "PUT", "/account/totp/_confirm", `{"code": "`+s.code("dana", 0)+`"}`)
	dana.expect(200, "", "GET", web1, "")
	thief.expect(401, "has ended", "GET", web1, "")

	lostPhone := s.logIn(clock, "dana")
	s.do("DELETE", "/users/dana/totp", "")
	lostPhone.expect(401, "has ended", "GET", web1, "")
}

func TestLoggingOutEndsSignInCodes(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("dana", "users", "acme")
	dana := s.logIn(s.clock(), "dana")
	verifier := oauth2.GenerateVerifier()
	approval := `{"challenge": "` + oauth2.S256ChallengeFromVerifier(verifier) + `"}`
	forCLI := dana.expect(200, "", "POST", "/account/_cli_code", approval).stringField("code")
	forBrowser := dana.expect(200, "", "POST", "/account/_signin_code", "").body

	dana.expect(204, "", "DELETE", "/account/sessions/current", "")
	guest := loginSession{s, []string{"Authorization", ""}}
	guest.expect(401, "", "POST", "/login/token", `{"code": "`+forCLI+`", "verifier": "`+verifier+`"}`)
	guest.expect(401, "", "POST", "/login/code", forBrowser)
}

// A secret can come from another setting or level than the one in the path.
func TestSecretFromElsewhereNeedsARecentLoginAndIsAudited(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	clock := s.clock()
	s.do("POST", web1+"/applications/", `{"application": "web"}`)
	s.do("POST", inAcme+"/settings/", `{"key": "token", "value": "hunter2", "schema": {"type": "string", "secret": true}}`)
	s.do("POST", web1+"/settings/", `{"key": "port", "value": {"$setting": "token"}}`)
	for _, name := range []string{"sam", "rita"} {
		s.user(name, model.GroupSecretReaders, "acme")
		s.totp(name)
	}

	s.join("rita", model.GroupReadonly, "acme/Dev/web1")
	s.requireMFA(clock)

	const installed = web1 + "/applications/web"
	reads := [][3]string{
		{"GET", installed + "/origin-settings/port"},
		{"GET", installed + "/settings/port/explain"},
		{"GET", web1 + "/settings/token/explain"},
		{"POST", web1 + "/_preview", `{"template": "${token}"}`},
	}

	for _, name := range []string{"sam", "rita"} {
		session := s.logIn(clock, name)
		for _, read := range reads {
			before := len(s.logOf("acme"))
			session.expect(200, "hunter2", read[0], read[1], read[2])
			if len(s.logOf("acme")) == before {
				t.Errorf("%s has read %s without an audit record", name, read[1])
			}
		}

		clock.add(16 * time.Minute)
		for _, read := range reads {
			session.expect(401, `"reauthenticate"`, read[0], read[1], read[2])
			session.expect(200, model.MaskText, read[0], read[1]+"?obfuscate=true", read[2])
		}
	}
}

func TestComparisonConfirmsNoGuessToAnOldLogin(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	clock := s.clock()
	const setting = `{"key": "token", "value": "hunter2", "schema": {"secret": true}}`
	s.do("POST", inAcme+"/settings/", setting)
	s.user("sam", model.GroupSecretReaders, "acme")
	s.totp("sam")
	pat := s.requireMFA(clock)
	sam := s.logIn(clock, "sam")

	const guess = `{"site": "s", "objects": [{"type": "organization", "document": {"settings": [` + setting + `]}}]}`
	sam.expect(200, "", "POST", inAcme+"/_compare", guess)
	clock.add(16 * time.Minute)
	sam.expect(401, `"reauthenticate"`, "POST", inAcme+"/_compare", guess)

	// An old session can still deploy.
	pat.expect(200, "", "POST", siteApply, guess)
}
