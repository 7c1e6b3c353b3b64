package api_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

const (
	forgotPassword = "/account/password/_forgot"
	resetPassword  = "/account/password/_reset"
	staleLink      = "this link was used, has expired or was replaced"
)

// resetSite is a site with the registered user anna.
type resetSite struct {
	*site
	mailer *fakeMailer
}

func newResetSite(t *testing.T) resetSite {
	mailer := &fakeMailer{}
	s := resetSite{newSite(t, hosting(mailer, 0)), mailer}
	s.signUp(mailer, "anna")
	return s
}

// forget asks for a password reset, and returns the email.
func (s resetSite) forget(nameOrEmail string, headers ...string) string {
	s.t.Helper()
	before := s.mailer.count()
	guest := loginSession{s.site, append(headers, "Authorization", "")}
	guest.expect(200, "", "POST", forgotPassword, fmt.Sprintf(`{"account": %q}`, nameOrEmail))
	poll.Until(s.t, "an email", func() bool { return s.mailer.count() > before })
	return s.mailer.last()
}

// resetBody returns the request that follows the link in an email.
func (s resetSite) resetBody(letter string) string {
	s.t.Helper()
	return `{"token": "` + s.tokenIn(letter, "reset-password") + `", "password": "a new password"}`
}

func TestPasswordResetWorksOnceAndEndsTheSessions(t *testing.T) {
	t.Parallel()
	s := newResetSite(t)
	session := s.withToken("anna", s.login("anna"))

	letter := s.forget("Anna@Example.org", "X-Forwarded-Host", "evil.example")
	if !strings.HasPrefix(letter, "anna@example.org\n") || strings.Contains(letter, "evil") ||
		!strings.Contains(letter, "within 30 minutes") {
		t.Errorf("the email is %q", letter)
	}

	// Asking changes nothing yet, and a password that is refused doesn't use up the link.
	session.expect(200, "", "GET", "/account", "")
	body := s.resetBody(letter)
	s.guest().expect(400, "at least 8", "POST", resetPassword, strings.Replace(body, "a new password", "short", 1))

	reset := s.guest().expect(200, `"username":"anna"`, "POST", resetPassword, body)
	if reset.header.Get("Set-Cookie") != "" || !strings.Contains(s.mailer.last(), "was reset") {
		t.Errorf("the headers are %v, and the last email is %q", reset.header, s.mailer.last())
	}

	session.expect(401, "", "GET", "/account", "")
	s.withPassword("anna").expect(401, "", "GET", "/account", "")
	loginSession{s.site, []string{"Authorization", basicAuth("anna", "a new password")}}.expect(200, "", "GET", "/account", "")
	s.guest().expect(404, staleLink, "POST", resetPassword, body)

	audit := fmt.Sprint(s.logOf(""))
	if !strings.Contains(audit, "asked to reset the password of anna") || !strings.Contains(audit, "with a link") {
		t.Errorf("the audit log is %s", audit)
	}

	token := s.tokenIn(letter, "reset-password")
	if strings.Contains(audit+s.log.String()+string(s.allRows()), token) {
		t.Error("the token was stored or logged")
	}
}

func TestPasswordResetKeepsTheSecondFactor(t *testing.T) {
	t.Parallel()
	s := newResetSite(t)
	s.totp("anna")
	s.guest().expect(200, "", "POST", resetPassword, s.resetBody(s.forget("anna")))

	intruder := loginSession{s.site, []string{"Authorization", basicAuth("anna", "a new password")}}
	intruder.expect(401, "one-time code", "POST", "/account/sessions/", "{}")
	intruder.expect(401, "one-time code", "GET", "/account", "")
}

func TestPasswordResetLinkEnds(t *testing.T) {
	t.Parallel()
	edit := func(body string) func(resetSite, *manualClock) {
		return func(s resetSite, _ *manualClock) { s.play([]exchange{{"PUT", "/users/anna", body, 200, ""}}) }
	}

	for name, event := range map[string]func(resetSite, *manualClock){
		"after 30 minutes":        func(_ resetSite, clock *manualClock) { clock.add(30 * time.Minute) },
		"with a newer link":       func(s resetSite, _ *manualClock) { s.forget("anna") },
		"with another address":    edit(`{"email": "other@example.org"}`),
		"for a new administrator": edit(`{"admin": true}`),
		"for a disabled account":  edit(`{"disabled": true}`),
		"for an account that was disabled in the meantime": func(s resetSite, clock *manualClock) {
			edit(`{"disabled": true}`)(s, clock)
			edit(`{"disabled": false}`)(s, clock)
		},
		"with a changed password": func(s resetSite, _ *manualClock) {
			s.withPassword("anna").expect(200, "", "PUT", "/users/anna/password", `{"password": "remembered it"}`)
		},
		"for a new account with the same name": func(s resetSite, _ *manualClock) {
			s.play([]exchange{{"DELETE", "/users/anna", "", 204, ""}})
			s.signUp(s.mailer, "anna")
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newResetSite(t)
			clock := s.clock()
			body := s.resetBody(s.forget("anna"))
			event(s, clock)
			s.guest().expect(404, staleLink, "POST", resetPassword, body)
		})
	}
}

func TestPasswordResetIsNotOfferedToEveryAccount(t *testing.T) {
	t.Parallel()
	s := newResetSite(t)
	s.play([]exchange{
		{"PUT", "/users/admin", `{"email": "anna@example.org"}`, 200, ""},
		{"POST", "/users/", `{"username": "off", "email": "anna@example.org", "password": "a password", "disabled": true}`, 201, ""},
		{"POST", "/users/", `{"username": "silent", "password": "a password"}`, 201, ""},
	})
	s.update(func(tx *state.Tx) error {
		_, err := account.RegisterIdentity(tx, "https://login.example.org", "1",
			model.User{Username: "sso", Email: "anna@example.org"})
		return err
	})

	for _, name := range []string{"admin", "off", "silent", "sso", "nobody"} {
		if users := account.ResettableUsers(s.db.Local(), name); len(users) > 0 {
			t.Errorf("%s would receive a link", name)
		}
	}

	if users := account.ResettableUsers(s.db.Local(), "anna@example.org"); len(users) != 1 {
		t.Errorf("%d accounts with the address would receive a link", len(users))
	}
}

// stuckMailer is a mail server that responds only when its channel is closed.
type stuckMailer chan struct{}

func (m stuckMailer) Send(context.Context, string, string, string) error {
	<-m
	return nil
}

func TestPasswordResetDoesNotRevealWhichAccountsExist(t *testing.T) {
	t.Parallel()
	mailer := make(stuckMailer)
	s := newSite(t, hosting(nil, 0), func(c *api.Config) { c.Login.Mail = mailer })
	s.play([]exchange{{"POST", "/users/", registration("anna", "anna@example.org"), 201, ""}})

	// The response for anna arrives although her email is stuck, so its timing doesn't depend on the email.
	unknown := s.guest().expect(200, "", "POST", forgotPassword, `{"account": "nobody"}`)
	for _, name := range []string{"admin", "anna"} {
		if a := s.guest().send("POST", forgotPassword, `{"account": "`+name+`"}`); a.status != 200 || a.body != unknown.body {
			t.Errorf("%s: %d %s", name, a.status, a.body)
		}
	}

	mailer <- struct{}{}
}

func TestPasswordResetsCannotFloodAMailbox(t *testing.T) {
	t.Parallel()
	s := newResetSite(t)
	clock := s.clock()
	var letter string
	for range 5 {
		letter = s.forget("anna")
	}

	s.update(func(tx *state.Tx) error {
		token, err := account.BeginPasswordReset(tx, account.ResettableUsers(tx, "anna")[0])
		if token != "" {
			t.Error("a sixth link was created")
		}

		return err
	})

	// The refused request leaves the last link valid.
	s.guest().expect(200, "", "POST", resetPassword, s.resetBody(letter))
	clock.add(24 * time.Hour)
	s.forget("anna")
}

func TestPasswordResetNeedsAMailServerAndAPublicURL(t *testing.T) {
	t.Parallel()
	for name, remove := range map[string]func(*api.Config){
		"mail server": func(c *api.Config) { c.Login.Mail = nil },
		"public URL":  func(c *api.Config) { c.Login.PublicURL = "" },
	} {
		s := newSite(t, hosting(&fakeMailer{}, 0), remove)
		s.guest().expect(403, "ask a cluster administrator", "POST", forgotPassword, `{"account": "admin"}`)
		if a := s.guest().send("GET", "/login", ""); strings.Contains(a.body, "passwordReset") {
			t.Errorf("without a %s, the methods are %s", name, a.body)
		}
	}
}
