package api_test

import (
	"encoding/json"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestSignInCodeWorksOnce(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("anna", "users", "acme")
	code := s.raw("POST", "/account/_signin_code", "", "Authorization", "", spec.HeaderJWT, s.login("anna")).body
	if a := s.raw("POST", "/login/code", code, "Authorization", "", "Sec-Fetch-Site", "cross-site"); a.status != 403 {
		t.Errorf("from another site: %d %s", a.status, a.body)
	}

	first := s.raw("POST", "/login/code", code, "Authorization", "")
	cookie, err := http.ParseSetCookie(first.header.Get("Set-Cookie"))
	if err != nil || cookie.MaxAge >= 12*3600 {
		t.Fatalf("want a cookie that ends with the session that made the code: %v, %v, %s", cookie, err, first.body)
	}

	for _, c := range []struct{ method, path, body, want string }{
		{"GET", "/account", "", `"username":"anna"`},
		{"GET", "/login", "", `"session":true`},
		{"POST", "/login/code", code, "was used or has expired"},
		{"POST", "/account/_signin_code", "", "a browser cannot sign another one in"},
		{"POST", "/login/code", s.raw("POST", "/account/_signin_code", "").body, "signed in as anna: sign out first"},
	} {
		a := s.raw(c.method, c.path, c.body, "Authorization", "", "Cookie",
			cookie.Name+"="+cookie.Value, "Sec-Fetch-Site", "same-origin")
		if !strings.Contains(a.body, c.want) {
			t.Errorf("%s %s: %d %s, want %s", c.method, c.path, a.status, a.body, c.want)
		}
	}
}

func TestPreviewOfSignInCodeNamesAccountAndSignsNobodyIn(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	code := s.raw("POST", "/account/_signin_code", "").body
	preview := strings.Replace(code, "{", `{"preview": true, `, 1)
	if a := s.raw("POST", "/login/code", preview, "Authorization", ""); !strings.Contains(a.body, `"username":"admin"`) ||
		a.header.Get("Set-Cookie") != "" {
		t.Errorf("the preview: %d %s %v", a.status, a.body, a.header)
	}

	if a := s.raw("POST", "/login/code", code, "Authorization", ""); a.header.Get("Set-Cookie") == "" {
		t.Errorf("after the preview: %d %s", a.status, a.body)
	}

	if a := s.raw("POST", "/login/code", preview, "Authorization", ""); a.status != 401 {
		t.Errorf("the preview of a used code: %d %s", a.status, a.body)
	}
}

// A new route that writes to an account needs the password, unless it is listed here.
func TestSessionAloneCannotChangeHowAccountLogsIn(t *testing.T) {
	t.Parallel()
	harmless := []string{
		"account.totp.confirm", // needs the secret from account.totp.begin
		"account.totp.enroll",  // needs an administrator's link
		"account.totp.verify", "account.cli_code",
		"account.verify", "account.sessions.create", "account.signin_code",
		"account.sessions.delete", "users.sessions.delete",
		"account.invitations.accept", "account.invitations.decline", "users.create", "users.update", "users.delete",
	}

	s := newSite(t)
	const password = " pässwörd of 100% €"
	s.raw("POST", "/users/", `{"username": "root", "admin": true, "password": "`+password+`"}`)
	var session model.Session
	if err := json.Unmarshal([]byte(s.raw("POST", "/account/sessions/", "{}", "Authorization",
		basicAuth("root", password)).body), &session); err != nil {
		t.Fatal(err)
	}

	send := func(r spec.Route, user, own string) string {
		path := strings.NewReplacer("{name}", user, "{id}", "none").Replace(r.Path)
		body := `{"password": "` + password + `", "issuer": "https://op.example.org", "subject": "1"}`
		return s.raw(r.Method, path, body, "Authorization", "", spec.HeaderJWT, session.Token,
			spec.HeaderPassword, url.PathEscape(own)).body
	}

	var last spec.Route
	for _, r := range spec.Routes() {
		if r.Method == "GET" || r.Public || !r.Built() || slices.Contains(harmless, r.Name) ||
			(!strings.HasPrefix(r.Path, "/account") && !strings.HasPrefix(r.Path, "/users")) {
			continue
		}

		for _, user := range []string{"root", "admin"} {
			if got := send(r, user, ""); !strings.Contains(got, "a session needs your password") {
				t.Errorf("%s for %s without the password: %s", r.Name, user, got)
			}
		}

		if got := send(r, "admin", password); strings.Contains(got, `"status":403`) {
			t.Errorf("%s with the password: %s", r.Name, got)
		}

		last = r
	}

	if got := send(last, "root", "another password"); !strings.Contains(got, "not your current password") {
		t.Errorf("%s with a wrong password: %s", last.Name, got)
	}
}

func TestAccountWithoutPasswordChangesItsLoginOnlyInFreshSession(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	now := s.clock()
	var token string
	s.update(func(tx *state.Tx) error {
		user, err := account.RegisterIdentity(tx, "https://op.example.org", "1", model.User{Username: "anna"})
		if err != nil {
			return err
		}

		login := model.Authentication{Provider: true, Started: tx.Now()}
		session, key, err := account.CreateSession(tx, user.ID, login, model.SessionBrowser, "", "", time.Hour)
		if err == nil {
			token, err = auth.SessionToken(key, session)
		}

		return err
	})

	if a := s.raw("POST", "/account/totp", "", "Authorization", "", spec.HeaderJWT, token); a.status != 200 {
		t.Errorf("in a fresh session: %d %s", a.status, a.body)
	}

	now.add(11 * time.Minute)
	a := s.raw("PUT", "/users/anna/password", `{"password": "of an intruder", "current": "any"}`,
		"Authorization", "", spec.HeaderJWT, token)
	if a.status != 403 || !strings.Contains(a.body, "sign in again") {
		t.Errorf("in an old session: %d %s", a.status, a.body)
	}
}

func TestScriptsGetNoPasswordDialog(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	for header, asks := range map[[2]string]bool{
		{"Accept", "*/*"}:                         true,
		{"Sec-Fetch-Mode", "navigate"}:            true,
		{"Sec-Fetch-Mode", "cors"}:                false,
		{"Referer", "http://muster.example.org/"}: false,
	} {
		if a := s.raw("GET", "/account", "", "Authorization", "", header[0],
			header[1]); (a.header.Get("WWW-Authenticate") != "") != asks {
			t.Errorf("%v: %d %v", header, a.status, a.header)
		}
	}
}

func TestAnswersCannotBeFramed(t *testing.T) {
	t.Parallel()
	if a := newSite(t).raw("GET", "/account", ""); !strings.Contains(a.header.Get("Content-Security-Policy"),
		"frame-ancestors 'none'") {
		t.Error(a.header)
	}
}

func TestVNCWithTLSRefusesItsOwnHostWithout(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines, withConsoles, func(cfg *api.Config) { cfg.Login.TLS = true }).seed()
	s.machine("vm", model.MachineRunning)
	for scheme, refused := range map[string]bool{"http": true, "https": false} {
		a := s.raw("GET", installed+"/machine/vnc/ws", "", "Origin", scheme+"://"+s.server.Listener.Addr().String())
		if strings.Contains(a.body, "other sites") != refused {
			t.Errorf("%s: %d %s", scheme, a.status, a.body)
		}
	}
}
