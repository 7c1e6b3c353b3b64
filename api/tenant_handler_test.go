package api_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/coder/websocket"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/tenant/usage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func (s *site) suspendAcme() {
	s.t.Helper()
	s.play([]exchange{{"PUT", "/suspensions/acme", `{"reason": "invoice 7 is overdue"}`, 200, `"since":"`}})
}

func refusedWithReason(status int, body string) bool {
	return status == http.StatusForbidden && strings.Contains(body, "is suspended: invoice 7 is overdue")
}

// Members get the reason on every route of the organization. Others cannot find out that it is suspended.
func TestEveryRouteOfASuspendedOrganizationIsRefused(t *testing.T) {
	t.Parallel()
	w := newTwoOrganizations(t)
	var key model.ApplicationKey
	w.call(w.admin, client.Op{
		Name:   "applicationkeys.create",
		Params: map[string]string{"org": "acme"},
		Body:   map[string]any{"name": "all", "method": "TOKEN", "group": "admin"},
	}, &key)

	w.used("acme", "all", key.Token)
	w.join("nogroup", "admin", "acme")
	members := []testCaller{
		{role: "user", headers: []string{"Authorization", basicAuth("nogroup", callerPassword)}},
		{role: "key", headers: []string{spec.HeaderAppKey, key.Token}},
	}

	rival := testCaller{
		role:    "rival",
		headers: []string{"Authorization", basicAuth("r-organization-admin", callerPassword)},
	}

	w.suspendAcme()
	before := w.db.Local().Index()
	for i, r := range spec.Routes() {
		if !r.Built() || !strings.Contains(r.Pattern, "{org}") {
			continue
		}

		values := map[string]string{}
		for _, name := range placeholders(r.Pattern) {
			values[name], _ = w.acme.value(r, name)
		}

		path := spec.Path(r.Pattern, values)
		for _, p := range members {
			if r.Name == "sites.export" && p.role == "user" {
				continue // see TestAdministratorsOfASuspendedOrganizationCanExportIt
			}

			if a := w.askRoute(p, r, path); !refusedWithReason(a.Code, a.Body.String()) {
				t.Errorf("%s %s as %s: %d %s", r.Method, path, p.role, a.Code, a.Body)
			}
		}

		if r.Method != spec.GET {
			if a := w.askRoute(members[i%2], r, path+"?dry_run=true"); !refusedWithReason(a.Code, a.Body.String()) {
				t.Errorf("dry run of %s %s: %d %s", r.Method, path, a.Code, a.Body)
			}
		}

		if a := w.askRoute(rival, r, path); a.Code != http.StatusNotFound || strings.Contains(a.Body.String(), "suspended") {
			t.Errorf("%s %s as another tenant: %d %s", r.Method, path, a.Code, a.Body)
		}
	}

	if now := w.db.Local().Index(); now != before {
		t.Errorf("the index went from %d to %d", before, now)
	}

	for _, path := range []string{"/organizations/", "/account"} {
		own := w.ask(members[0], "GET", path, "").Body.String()
		other := w.ask(rival, "GET", path, "").Body.String()
		if !strings.Contains(own, "invoice 7") || strings.Contains(own, "secretKey") || strings.Contains(own, "Dev") ||
			strings.Contains(own, "manage") || strings.Contains(other, "invoice") {
			t.Errorf("%s: a member gets %s, another tenant %s", path, own, other)
		}
	}

	if a := w.ask(rival, "POST", "/organizations/rival/settings/",
		`{"key": "k", "value": 1}`); a.Code != http.StatusCreated {
		t.Errorf("another organization: %d %s", a.Code, a.Body)
	}
}

func TestOnlyTheSiteSuspendsAndResumes(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.runDeletions()
	s.user("olga", "admin", "acme")
	olga := []string{"Authorization", basicAuth("olga", "olga-password")}
	create := func() answer {
		return s.raw("POST", inAcme+"/environments/", `{"name": "New"}`,
			spec.HeaderIdempotencyKey, "a-key-that-is-long-enough")
	}

	created := create()
	s.play([]exchange{
		{"PUT", "/suspensions/acme", `{"reason": " "}`, 400, "reason is missing"},
		{"PUT", "/suspensions/acme", `{"reason": "a\u001b[2J"}`, 400, "control character"},
		{"PUT", "/suspensions/acme", fmt.Sprintf(`{"reason": "%501d"}`, 1), 400, "shorten it"},
		{"PUT", "/suspensions/none", `{"reason": "r"}`, 404, ""},
		{"DELETE", "/suspensions/acme", "", 409, "is not suspended"},
		{"PUT", inAcme, `{"suspended": {"reason": "by an update"}}`, 200, ""},
		{"GET", web1, "", 200, ""},
	})

	s.suspendAcme()
	s.db.Restore(t, s.db.Save(t))
	for _, method := range []string{"PUT", "DELETE"} {
		if a := s.raw(method, "/suspensions/acme", `{"reason": "mine"}`, olga...); a.status != http.StatusForbidden {
			t.Errorf("%s by the organization's administrator: %d %s", method, a.status, a.body)
		}
	}

	if again := create(); created.status != http.StatusCreated || !refusedWithReason(again.status, again.body) {
		t.Errorf("%d, and its replay: %d %s", created.status, again.status, again.body)
	}

	s.play([]exchange{
		{"PUT", inAcme, `{"suspended": null}`, 403, "invoice 7"},
		{"GET", web1, "", 403, "invoice 7"},
		{"GET", inAcme, "", 200, `"suspended":{"reason":"invoice 7 is overdue"`},
		{"GET", "/quotas/", "", 200, `"suspended":{"reason":"invoice 7 is overdue"`},
		{"DELETE", "/suspensions/acme", "", 204, ""},
		{"GET", web1, "", 200, ""},
		{"GET", "/audit/", "", 200, "suspended organization acme: invoice 7 is overdue"},
		{"GET", "/audit/", "", 200, "resumed organization acme"},
		{"GET", inAcme + "/notification/", "", 200, "was suspended: invoice 7"},
		{"POST", "/organizations/", `{"name": "empty"}`, 201, ""},
		{"PUT", "/suspensions/empty", `{"reason": "r"}`, 200, ""},
		{"DELETE", "/organizations/empty", "", 204, ""},
	})
}

// silentFakeConsoles has no output, and reports that it was asked for some.
type silentFakeConsoles struct {
	fakeConsoles
	asked chan struct{}
}

func (c silentFakeConsoles) Output(context.Context, string, string) (text, cursor string, err error) {
	select {
	case c.asked <- struct{}{}:
	default:
	}

	return "", "1", nil
}

func TestSuspensionEndsStreamsWaitsAndFakeConsoles(t *testing.T) {
	t.Parallel()
	consoles := silentFakeConsoles{asked: make(chan struct{}, 1)}
	s := newSite(t, withMachines, func(c *api.Config) { c.Consoles = consoles }).seed()
	s.machine("vm", model.MachineRunning)
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()

	vnc, _, err := websocket.Dial(ctx, s.url+installed+"/machine/vnc/ws",
		&websocket.DialOptions{HTTPHeader: http.Header{"Authorization": {basicAuth("admin", adminPassword)}}})
	if err != nil {
		t.Fatal(err)
	}
	defer vnc.CloseNow()

	at := s.raw("GET", web1, "").at()
	waits := []<-chan answer{
		s.later("GET", web1+"?wait=5m&index="+at, ""), s.later("GET", acmeEvents+"?wait=5m&after=now", ""),
		s.later("GET", installed+"/machine/console?wait=5m", ""),
	}

	<-consoles.asked
	suspended := false
	s.sse(ctx, acmeEvents, "", func([]spec.Event) bool {
		if !suspended {
			suspended = true
			s.suspendAcme()
		}

		return false
	})

	for i, wait := range waits {
		if a := s.soon(wait); !refusedWithReason(a.status, a.body) {
			t.Errorf("wait %d: %d %s", i, a.status, a.body)
		}
	}

	if _, _, err := vnc.Read(ctx); websocket.CloseStatus(err) != websocket.StatusPolicyViolation {
		t.Errorf("the console: %v", err)
	}
}

func TestSuspensionEndsSessionOnFakeMachine(t *testing.T) {
	s := newSessionSite(t)
	open := s.mustSSH(s.admin)
	s.suspendAcme()
	if reason := <-open.ended; !strings.Contains(reason, "lost the permission") {
		t.Errorf("it ended with %q", reason)
	}
}

func TestSuspensionDefersLinksAndInvitationsButNotAnInstallation(t *testing.T) {
	t.Parallel()
	s := newInstallation(t, "", "answers")
	var link struct{ URL string }
	s.call(s.admin, client.Op{
		Name:   "host.distribution.files.link.show",
		Params: map[string]string{"org": "acme", "env": "Dev", "host": "vm", "file": "ks"},
	}, &link)

	s.user("olga", "admin", "acme")
	s.play([]exchange{{"POST", "/users/", `{"username": "ivy", "password": "a long password"}`, 201, ""}})
	s.raw("PUT", inAcme+"/groups/users", `{"users": [{"username": "ivy"}]}`,
		"Authorization", basicAuth("olga", "olga-password"))
	use := func(want int) {
		t.Helper()
		for _, a := range []answer{
			s.raw("GET", strings.TrimPrefix(link.URL, s.url), "", "Authorization", ""),
			s.raw("PUT", "/account/invitations/acme/_accept", "", "Authorization", basicAuth("ivy", "a long password")),
		} {
			if a.status != want || strings.Contains(a.body, "invoice") {
				t.Errorf("%d %s, want %d", a.status, a.body, want)
			}
		}
	}

	s.suspendAcme()
	use(http.StatusForbidden)
	s.installer("GET", "/files/ks", "", 200, "answers")
	s.installer("POST", "/report/done", "", 200, "recorded")
	s.play([]exchange{{"DELETE", "/suspensions/acme", "", 204, ""}})
	use(http.StatusOK)
}

func TestUsageIsForAdministratorsOfTheOrganizationAndTheSite(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.play([]exchange{{"POST", "/organizations/", `{"name": "=1+1, \"x\";=2"}`, 201, ""}})
	if err := (&usage.Recorder{Store: s.db}).Step(t.Context(), state.NewWatchSet(), true); err != nil {
		t.Fatal(err)
	}

	s.user("olga", "admin", "acme")
	s.user("uwe", "users", "acme")
	for _, c := range []struct {
		user, path string
		status     int
	}{{"olga", inAcme + "/usage/", 200}, {"olga", "/usage/?organization=acme", 403}, {"uwe", inAcme + "/usage/", 403}} {
		if a := s.raw("GET", c.path, "", "Authorization", basicAuth(c.user, c.user+"-password")); a.status != c.status ||
			strings.Contains(a.body, "1+1") {
			t.Errorf("%s as %s: %d %s", c.path, c.user, a.status, a.body)
		}
	}

	var days spec.List[model.Usage]
	if err := json.Unmarshal([]byte(s.raw("GET", inAcme+"/usage/", "").body), &days); err != nil ||
		days.Count == 0 || days.Items[0].PeakHosts != 1 {
		t.Fatalf("%+v, %v", days, err)
	}

	d := days.Items[0]
	a := s.raw("GET", "/usage/?to="+d.Day, "", "Accept", spec.MediaCSV)
	for _, want := range []string{
		"day,organization,uuid,deleted,hostHours,peakHosts,changes,bytes\n",
		d.Day + ",acme," + d.UUID + ",false,",
		fmt.Sprintf(",1,0,%d\n", d.Bytes),
		`,"'=1+1, ""x"";'=2",`,
	} {
		if !strings.Contains(a.body, want) || !strings.HasPrefix(a.header.Get("Content-Type"), spec.MediaCSV) {
			t.Errorf("%q lacks %q", a.body, want)
		}
	}

	s.play([]exchange{
		{"GET", "/usage/?from=yesterday", "", 400, "from: specify a day like"},
		{"GET", "/usage/?from=2020-01-02&to=2020-01-01", "", 400, "not after 2020-01-01"},
		{"GET", "/usage/?from=0001-01-01", "", 400, "at most 400 days"},
		{"GET", "/usage/?to=2020-01-01", "", 200, `"count":0`},
		{"GET", "/usage/?organization=none", "", 404, ""},
		{"DELETE", web1 + "/instance", "", 204, ""},
		{"DELETE", inAcme, "", 204, ""},
		{"POST", "/organizations/", `{"name": "acme"}`, 201, ""},
		{"GET", inAcme + "/usage/", "", 200, `"count":0`},
		{"GET", "/usage/?organization=acme", "", 200, d.UUID + `","deleted":true`},
	})
}
