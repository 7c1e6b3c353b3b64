package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

const callerPassword = "caller's password"

// names are values for the path parameters, for objects of one organization.
type names map[string]string

// commonNames returns the names that are the same in every organization.
func commonNames() names {
	return names{
		"group":  "admin",
		"type":   "files",
		"coll":   "hosts",
		"sensor": "cpu",
		"flavor": "debian",
		"link":   "links",
		"cve":    "CVE-2024-0001",
		"status": "done",
		"K":      "applications",
	}
}

// testCaller is a caller with its credentials.
type testCaller struct {
	role    string
	headers []string
	org     string // where it has permissions: "" nowhere, "rival" in the other organization, "acme" in another part of acme
	blind   string // in acme: the path parameter at which its permissions end
	site    bool   // cluster administrator
}

// twoOrganizations is a site with two organizations: acme has one object of every type, and rival has others.
type twoOrganizations struct {
	*site
	handler    http.Handler
	acme, ours names
	callers    []testCaller

	// exhaustive makes tests try all combinations of routes with callers or inputs. Otherwise each route gets a sample of
	// them.
	exhaustive bool
}

func newTwoOrganizations(t testing.TB) *twoOrganizations {
	t.Helper()
	return newTwoOrganizationsWith(t, func(*api.Config) {}, func(s *site) {
		s.play([]exchange{{"POST", "/organizations/", `{"name": "rival"}`, 201, ""}})
	})
}

// newTwoOrganizationsWithStranger is like newTwoOrganizations, but someone who has registered creates rival.
func newTwoOrganizationsWithStranger(t testing.TB) *twoOrganizations {
	t.Helper()
	mailer := &fakeMailer{}
	configure := func(c *api.Config) {
		hosting(mailer, 1)(c)
		c.UserOrganizations.Quota = model.DefaultUserQuota()
		c.UserOrganizations.Quota.RequestsPerSecond = 1e6 // tests over all routes send thousands
	}

	var stranger loginSession
	w := newTwoOrganizationsWith(t, configure, func(s *site) {
		stranger = s.signUp(mailer, "stranger")
		stranger.expect(201, "", "POST", "/organizations/", `{"name": "rival"}`)

		// The cluster administrator fills the organization with objects.
		stranger.expect(200, "", "PUT", "/organizations/rival/groups/admin",
			`{"users": [{"username": "stranger"}, {"username": "admin"}]}`)
		s.play([]exchange{{"PUT", "/account/invitations/rival/_accept", "", 200, ""}})
	})

	w.callers = []testCaller{{role: "a self-registered user", headers: stranger.headers, org: "rival"}}
	w.exhaustive = true
	w.settle(w.callers)
	return w
}

func newTwoOrganizationsWith(t testing.TB, configure func(*api.Config), createRival func(*site)) *twoOrganizations {
	t.Helper()
	s := newSite(t, func(c *api.Config) { c.Log = newLog() }, withConsoles, withSessions(t),
		withAgents(&fakeAgents{files: map[string]string{"/etc/motd": "hello"}}), configure)
	w := &twoOrganizations{site: s, handler: s.server.Config.Handler}
	w.ours = names{
		"org":          "rival",
		"organization": "rival",
		"env":          "Lab",
		"host":         "box1",
		"app":          "tool",
		"plat":         "mill",
		"dist":         "bsd1",
		"hg":           "few",
		"orch":         "plan",
		"workflow":     "plan",
		"hook":         "bell",
		"role":         "own set",
		"chan":         "talk",
		"file":         "own file",
		"param":        "own param",
		"handler":      "own do",
		"key":          "own key",

		"mod":   "own mod",
		"git":   "own git",
		"svc":   "ownsvc",
		"pkg":   "ownpkg",
		"job":   "own job",
		"tree":  "own tree",
		"num":   "0",
		"pipe":  "own line",
		"stage": "own part",

		"step":    "own call",
		"ctx":     "-",
		"uuid":    "-",
		"id":      "-",
		"name":    "-",
		"member":  "-",
		"token":   "-",
		"rollout": "-",

		"revision": "-",
	}

	w.acme = names{
		"org":          "acme",
		"organization": "acme",
		"env":          "Dev",
		"host":         "web1",
		"app":          "web",
		"plat":         "cloud",
		"dist":         "os",
		"hg":           "all",
		"orch":         "roll",
		"workflow":     "roll",
		"hook":         "hook",
		"role":         "fronts",
		"chan":         "chat",
		"file":         "site.conf",
		"param":        "Listen port",
		"handler":      "reload",
		"key":          "port",

		"mod":   "nodejs",
		"git":   "site",
		"svc":   "nginx",
		"pkg":   "nginx",
		"job":   "nightly",
		"tree":  "pages",
		"num":   "1",
		"pipe":  "release",
		"stage": "first",

		"step":                      "tell",
		"uuid":                      "node-exporter",
		"id":                        "identity",
		"name":                      "rene",
		"member":                    "rene",
		"token":                     "tokens",
		"host.compliance.show:id":   "site.conf",
		"host.compliance.delete:id": "site.conf",
	}

	s.seed()
	s.seedTypes()
	s.seedRoutes("acme", "Dev", "web1", "web")
	w.acme["revision"] = s.raw("POST", web1+"/settings/", `{"key": "revised", "value": "1"}`).
		header.Get(spec.HeaderRevision)
	w.acme["rollout"] = s.raw("PUT", web1+"/applications/web/services/nginx/_restart", "").header.Get(spec.HeaderRollout)
	s.play([]exchange{{
		"POST",
		"/organizations/acme/jobs/",
		`{"name": "nightly", "action": "STOP_HOST", "input": "organizations/acme/environments/Dev/hosts/web1"}`,
		201,
		"",
	}})

	s.play([]exchange{{"POST", copies, `{"published": "node-exporter"}`, 201, ""}})
	maps.Copy(w.acme, s.seedRuns())
	w.acme["request"] = s.seedRequest()
	w.ours["request"] = "-"
	createRival(s)
	w.seedRival()
	maps.Copy(w.acme, s.seedInventory())
	maps.Copy(w.acme, s.seedSession())
	s.seedAdvisories()
	s.reportTLS("acme", "web1", "1")
	maps.Copy(w.ours, names{"run": "-", "command": "-", "design": "-", "view": "-"})
	w.callers = w.people()
	w.settle(w.callers)
	return w
}

// seedRoutes adds the objects that routes with a single object need.
func (s *site) seedRoutes(org, env, host, app string) {
	s.t.Helper()
	o := "/organizations/" + org
	h := o + "/environments/" + env + "/hosts/" + host
	s.play([]exchange{
		{"PUT", o + "/applications/" + app, `{"trees": [{"name": "pages", "path": "/srv/pages"}]}`, 200, ""},
		{"POST", h + "/applications/", `{"application": "` + app + `"}`, 201, ""},
		// change 1; the other organization's host only has change 0
		{"PUT", h + "/applications/" + app + "/services/nginx/_restart", "", 200, ""},
		{"POST", o + "/applicationkeys/", `{"name": "port", "method": "TOKEN", "group": "users"}`, 201, ""},
		{"POST", o + "/orchestrations/roll/handlers/", `{"name": "reload", "triggers": ["port"]}`, 201, ""},
	})

	for _, owner := range []string{
		o, o + "/environments/" + env, h, h + "/applications/" + app, h + "/platform", h + "/distribution",
		o + "/platforms/cloud", o + "/distributions/os", o + "/hostgroups/all", o + "/roles/fronts",
	} {
		s.play([]exchange{{
			"POST",
			owner + "/settings/?trigger_application_handler=false&trigger_orchestration_handler=false",
			`{"key": "port", "value": "8080"}`,
			201,
			"",
		}})
	}

	for _, kit := range []string{o + "/platforms/cloud", o + "/distributions/os"} {
		s.play([]exchange{
			{"POST", kit + "/files/", `{"name": "site.conf"}`, 201, ""},
			{"POST", kit + "/parameters/", `{"name": "Listen port", "key": "listen", "value": "1"}`, 201, ""},
		})
	}

	origin := model.Origin{Application: app, Type: "files", Name: "site.conf"}
	s.update(func(tx *state.Tx) error {
		org, err := lookup.OrganizationByName(tx, org)
		if err != nil {
			return err
		}

		e, err := lookup.ByName[model.EnvironmentRow](tx, org.ID, env)
		if err != nil {
			return err
		}

		row, err := lookup.HostByName(tx, org.ID, e.ID, host)
		if err != nil {
			return err
		}

		if err := agents.PutDrift(tx, row.ID, origin, json.RawMessage(`{"present":true}`),
			json.RawMessage(`{"present":false}`)); err != nil {
			return err
		}

		for _, other := range []model.Origin{
			{Application: app, Type: "services", Name: "nginx"},
			{Application: app, Type: "packages", Name: "nginx"},
		} {
			if err := agents.PutDrift(tx, row.ID, other, json.RawMessage(`{"running":true}`),
				json.RawMessage(`{"running":false}`)); err != nil {
				return err
			}
		}

		return nil
	})
}

// seedRival fills the other organization with objects that have different names.
func (w *twoOrganizations) seedRival() {
	w.t.Helper()
	o := "/organizations/rival"
	h := o + "/environments/Lab/hosts/box1"
	w.play([]exchange{
		{"POST", o + "/environments/", `{"name": "Lab"}`, 201, ""},
		{"POST", o + "/platforms/",
			`{"name": "mill", "driver": {"className": "x"}, "files": [{"name": "own file"}]}`, 201, ""},
		{"POST", o + "/distributions/", `{"name": "bsd1", "files": [{"name": "own file"}]}`, 201, ""},
		{"POST", o + "/applications/", `{"name": "tool", "packages": [{"name": "ownpkg"}], "services": [{"name": "ownsvc"}],
			"files": [{"name": "own file", "path": "/etc/x"}], "handlers": [{"name": "own do", "on": ["own key"], "do": []}]}`, 201, ""},
	})

	w.enrolledHost("rival", "Lab", "box1")
	w.play([]exchange{
		{"POST", h + "/platform/", `{"platform": "mill"}`, 201, ""},
		{"POST", h + "/distribution/", `{"distribution": "bsd1"}`, 201, ""},
		{"POST", h + "/applications/", `{"application": "tool"}`, 201, ""},
		{"POST", o + "/hostgroups/",
			`{"name": "few", "hosts": [{"position": 0, "environment": "Lab", "host": "box1"}]}`, 201, ""},
		{"POST", o + "/orchestrations/", `{"name": "plan", "applicationsOperations": [], "orderedHostGroup": []}`, 201, ""},
		{"POST", o + "/roles/", `{"name": "own set", "q": "box*"}`, 201, ""},
		{"POST", o + "/webhooks/", `{"name": "bell", "serverName": "example.org", "path": "/"}`, 201, ""},
		{"POST", o + "/pipelines/",
			`{"name": "own line", "stages": [{"name": "own part", "steps": [{"name": "own call", "webhook": "bell"}]}]}`,
			201, ""},
		{"POST", o + "/notifications/", `{"channel": "talk", "value": "{}"}`, 201, ""},
		{"GET", h, "", 200, `"applications":["tool"]`},
		{"POST", "/organizations/acme/environments/", `{"name": "Side"}`, 201, ""},
		{"POST", "/organizations/acme/environments/Side/hosts/", `{"name": "web9"}`, 201, ""},
		{"POST", "/organizations/acme/environments/Dev/hosts/", `{"name": "web2"}`, 201, ""},
	})
}

// people returns all callers: every group at every level of the other organization, keys for each group, a session,
// users without groups, and users of acme whose permissions do not include the requested object.
func (w *twoOrganizations) people() []testCaller {
	w.t.Helper()
	basic := func(name string) []string { return []string{"Authorization", basicAuth(name, callerPassword)} }
	list := []testCaller{{role: "anonymous", headers: []string{"Authorization", ""}}}
	hash := cheapHasher().Hash(callerPassword)
	w.person("nogroup", hash)
	list = append(list, testCaller{role: "a user without a group", headers: basic("nogroup")})
	w.play([]exchange{{
		"POST", "/users/", `{"username": "root2", "password": "` + callerPassword + `", "admin": true}`, 201, `"admin":true`,
	}})
	list = append(list, testCaller{role: "a cluster administrator", headers: basic("root2"), site: true})
	for _, at := range []struct{ where, level string }{
		{"rival", "organization"},
		{"rival/Lab", "environment"},
		{"rival/Lab/box1", "host"},
	} {
		for _, group := range append(accessGroups(), model.GroupNoAccess) {
			name := "r-" + at.level + "-" + strings.ReplaceAll(group, " ", "")
			w.person(name, hash)
			w.join(name, group, at.where)
			org := "rival"
			if group == model.GroupNoAccess {
				org = ""
			}

			list = append(list, testCaller{role: group + " of an " + at.level + " of rival", headers: basic(name), org: org})
		}
	}

	for _, at := range []struct{ where, blind string }{
		{"acme/Side", "env"},
		{"acme/Side/web9", "env"},
		{"acme/Dev/web2", "host"},
	} {
		for _, group := range accessGroups() {
			name := "s-" + strings.ReplaceAll(at.where, "/", "-") + "-" + group
			w.person(name, hash)
			w.join(name, group, at.where)
			list = append(list, testCaller{role: group + " of " + at.where, headers: basic(name), org: "acme", blind: at.blind})
		}
	}

	for _, group := range accessGroups() {
		var key model.ApplicationKey
		w.call(w.admin, client.Op{
			Name:   "applicationkeys.create",
			Params: map[string]string{"org": "rival"},
			Body:   map[string]any{"name": "k-" + group, "method": "TOKEN", "group": group},
		}, &key)

		list = append(list, testCaller{
			role:    "key of " + group + " of rival",
			headers: []string{"Authorization", "", "X-ComodIT-AppKey", key.Token},
			org:     "rival",
		})
	}

	session := w.raw("POST", "/account/sessions/", "{}", basic("r-organization-admin")...)
	var token struct{ Token string }
	if err := json.Unmarshal([]byte(session.body), &token); err != nil || token.Token == "" {
		w.t.Fatalf("a session: %d %s", session.status, session.body)
	}

	list = append(list, testCaller{
		role:    "session of admin of rival",
		headers: []string{"Authorization", "", "X-Comodit-Jwttoken", token.Token},
		org:     "rival",
	})

	w.identities()
	return list
}

// person creates a user. All share one password hash, since hashing takes long.
func (w *twoOrganizations) person(name, hash string) {
	w.t.Helper()
	w.update(func(tx *state.Tx) error {
		_, err := account.CreateUser(tx, model.User{Username: name}, hash)
		return err
	})
}

// accessGroups returns the groups that grant access.
func accessGroups() []string {
	return []string{model.GroupAdmin, model.GroupUsers, model.GroupDeployers, model.GroupAuthors, model.GroupReadonly}
}

// identities creates objects that have an id, not a name: a user with a session, an enrollment token, an invitation.
func (w *twoOrganizations) identities() {
	w.t.Helper()
	w.user("rene", "users", "acme")
	w.join("not-here-yet", "users", "acme")
	id := func(method, path, body, user string, out any) {
		a := w.raw(method, path, body, "Authorization", user)
		if err := json.Unmarshal([]byte(a.body), out); err != nil {
			w.t.Fatalf("%s %s: %d %s", method, path, a.status, a.body)
		}
	}

	var session struct {
		UUID string `json:"uuid"`
	}
	admin := basicAuth("admin", adminPassword)
	id("POST", "/account/sessions/", "{}", basicAuth("rene", "rene-password"), &session)
	var token struct{ ID string }
	id("POST", "/organizations/acme/environments/Dev/enrolltokens/", "{}", admin, &token)
	var invited struct {
		Items []struct {
			UUID string `json:"uuid"`
		}
	}

	id("GET", "/organizations/acme/invitations/", "", admin, &invited)
	if session.UUID == "" || token.ID == "" || len(invited.Items) != 1 {
		w.t.Fatalf("identities: %+v %+v %+v", session, token, invited)
	}

	w.acme["account.sessions.delete:id"] = session.UUID
	w.acme["enrolltokens.delete:id"] = token.ID
	w.acme["invitations.confirm:id"] = invited.Items[0].UUID
	w.acme["invitations.delete:id"] = invited.Items[0].UUID
}

// settle lets each caller log in, and waits until the uses of keys and sessions are stored, so that later requests do
// not write them.
func (w *twoOrganizations) settle(list []testCaller) {
	w.t.Helper()
	uses := 0
	for _, p := range list {
		if slices.Contains(p.headers, "X-ComodIT-AppKey") || slices.Contains(p.headers, "X-Comodit-Jwttoken") {
			uses++
		}

		poll.Until(w.t, p.role+" to be known", func() bool {
			return p.role == "anonymous" ||
				(w.ask(p, "GET", "/organizations/", "").Code == http.StatusOK && w.rowsLeft()["lastuse"] >= uses)
		})
	}
}

// ask calls the handler directly, without network.
func (w *twoOrganizations) ask(p testCaller, method, path, body string) *httptest.ResponseRecorder {
	r := httptest.NewRequest(method, "/api"+path, strings.NewReader(body))

	// Each caller has an address, since failed sign-ins from one address are slowed down.
	r.RemoteAddr = fmt.Sprintf("192.0.2.%d:1234", 2+slices.IndexFunc(w.callers, func(c testCaller) bool {
		return c.role == p.role
	}))
	r.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(p.headers); i += 2 {
		if p.headers[i+1] != "" {
			r.Header.Set(p.headers[i], p.headers[i+1])
		}
	}

	a := httptest.NewRecorder()
	w.handler.ServeHTTP(a, r)
	return a
}

// used uses an API key, and waits until that is stored, so that later requests do not write it.
func (s *site) used(org, name, token string) {
	s.t.Helper()
	s.raw("GET", "/organizations/", "", "Authorization", "", "X-ComodIT-AppKey", token)
	ws := state.NewWatchSet()
	ctx, cancel := context.WithTimeout(s.t.Context(), time.Minute)
	defer cancel()
	for {
		view := s.db.Local().Watched(ws)
		o, err := lookup.OrganizationByName(view, org)
		if err != nil {
			s.t.Fatal(err)
		}

		k, err := lookup.ByName[model.ApplicationKeyRow](view, o.ID, name)
		if err != nil {
			s.t.Fatal(err)
		}

		if account.KeyDoc(view, k).LastUsed != "" {
			return
		}

		if err := ws.Wait(ctx); err != nil {
			s.t.Fatalf("the use of key %s was not written: %v", name, err)
		}

		ws = state.NewWatchSet()
	}
}
