//go:build lab

package api_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/muster-hq/muster/test/lab/glewlwyd"
)

// People log in at a real provider. Without an account, they get one or an error. An existing account can only be
// linked by its owner, whatever name and address the provider returns.
func TestLoginAtProvider(t *testing.T) {
	t.Parallel()
	g := glewlwyd.New(t, redirectBase, "anna", "ben")
	s := withProvider(t, g.Issuer, true).seed()

	b := s.browser()
	a := b.back(g.Approve("anna", b.begin("/hosts?x=1")))
	if a.status != http.StatusFound || a.header.Get("Location") != "/hosts?x=1" || b.name() != "anna" {
		t.Fatalf("a new person: %d %s %q, logged in as %q", a.status, a.body, a.header.Get("Location"), b.name())
	}

	if again := s.browser(); again.back(g.Approve("anna", again.begin(""))).status != http.StatusFound ||
		again.name() != "anna" {
		t.Error("the same person logs in again as somebody else")
	}

	if a := s.raw("GET", "/account", "", "Authorization", basicAuth("anna", "")); a.status != 401 {
		t.Errorf("an account without a password takes an empty one: %d", a.status)
	}

	var list struct {
		Items []struct{ UUID, Issuer, Subject string }
	}
	_ = json.Unmarshal([]byte(b.send("GET", "/account/identities/", "").body), &list)
	if len(list.Items) != 1 || list.Items[0].Issuer != g.Issuer || list.Items[0].Subject == "" {
		t.Fatalf("identities %+v", list)
	}

	if a := b.send("DELETE", "/account/identities/"+list.Items[0].UUID, ""); a.status != 409 ||
		!strings.Contains(a.errors(t), "only way to log in") {
		t.Errorf("unlink the only way in: %d %s", a.status, a.body)
	}

	// Ben has an account here, which a login with the same name does not open.
	s.user("ben", "users", "acme")
	b = s.browser()
	if a := b.back(g.Approve("ben", b.begin("/"))); a.status != 409 || b.name() != "" ||
		!strings.Contains(a.errors(t), "link this login") {
		t.Fatalf("a name that is taken: %d %s as %q", a.status, a.body, b.name())
	}

	if a := s.raw("POST", "/account/sessions/", `{"cookie": true}`, "Authorization",
		basicAuth("ben", "ben-password")); a.status == 201 {
		for _, c := range (&http.Response{Header: a.header}).Cookies() {
			b.cookies[c.Name] = c.Value
		}
	}

	link := b.send("POST", "/account/identities/", `{"return": "/me"}`, "X-Muster-Password", "ben-password")
	var doc struct{ Address string }
	if err := json.Unmarshal([]byte(link.body), &doc); err != nil || link.status != 200 {
		t.Fatalf("begin to link: %d %s", link.status, link.body)
	}

	if a := b.back(g.Approve("ben", doc.Address)); a.status != http.StatusFound || a.header.Get("Location") != "/me" {
		t.Fatalf("link: %d %s", a.status, a.body)
	}

	b = s.browser()
	if b.back(g.Approve("ben", b.begin("/"))).status != http.StatusFound || b.name() != "ben" {
		t.Error("after linking the login is not Ben's")
	}

	// The provider is responsible for a second factor. One-time codes here belong to passwords.
	s.totp("ben")
	b = s.browser()
	if b.back(g.Approve("ben", b.begin("/"))).status != http.StatusFound || b.name() != "ben" {
		t.Error("with one-time codes turned on Ben does not get in by the provider")
	}

	if a := s.raw("GET", "/account", "", "Authorization", basicAuth("ben", "ben-password")); a.status != 401 {
		t.Errorf("with one-time codes turned on the password alone: %d", a.status)
	}

	if strings.Contains(s.log.String(), providerSecret) {
		t.Error("the secret at the provider is in the log")
	}

	// Linking fails if the session has ended, and a login can only be linked to one account.
	anna := s.browser()
	anna.back(g.Approve("anna", anna.begin("/")))
	link = anna.send("POST", "/account/identities/", `{}`)
	_ = json.Unmarshal([]byte(link.body), &doc)
	if a := anna.back(g.Approve("ben", doc.Address)); a.status != 409 || !strings.Contains(a.errors(t), "another user's") {
		t.Errorf("link what is Ben's: %d %s", a.status, a.body)
	}

	link = anna.send("POST", "/account/identities/", `{}`)
	_ = json.Unmarshal([]byte(link.body), &doc)
	anna.send("DELETE", "/account/sessions/current", "")
	if a := anna.back(g.Approve("ben", doc.Address)); a.status != 401 {
		t.Errorf("link after logging out: %d %s", a.status, a.body)
	}

	checkRefusedLogins(t, g)
}

// checkRefusedLogins tries invalid logins at a site that does not create accounts.
func checkRefusedLogins(t *testing.T, g *glewlwyd.Provider) {
	s := withProvider(t, g.Issuer, false)
	b := s.browser()
	if a := b.back(g.Approve("anna", b.begin("/"))); a.status != 403 || b.name() != "" {
		t.Errorf("no account: %d %s", a.status, a.body)
	}

	// An administrator links her login at the provider.
	id := s.raw("POST", "/users/admin/identities/", fmt.Sprintf(`{"issuer": %q, "subject": "nobody"}`, g.Issuer))
	if id.status != 201 {
		t.Errorf("an administrator links: %d %s", id.status, id.body)
	}

	if a := s.raw("POST", "/users/admin/identities/", `{"issuer": "", "subject": "x"}`); a.status != 400 {
		t.Errorf("no issuer: %d %s", a.status, a.body)
	}

	victim := s.browser()
	attacker := s.browser()
	victim.begin("/")
	q := g.Approve("anna", attacker.begin("/"))
	for what, try := range map[string]func() answer{
		"a code of another browser's login": func() answer { return victim.back(q) },
		"no cookie":                         func() answer { return s.browser().back(q) },
		"another state": func() answer {
			return attacker.back(url.Values{"code": q["code"], "state": {"x"}})
		},
		"no code": func() answer { return attacker.back(url.Values{"state": q["state"]}) },
		"an unknown code": func() answer {
			return attacker.back(url.Values{"code": {"x"}, "state": q["state"]})
		},
		"refused": func() answer {
			return attacker.back(url.Values{"error": {"access_denied"}, "state": q["state"]})
		},
	} {
		if a := try(); a.status != 401 {
			t.Errorf("%s: %d %s", what, a.status, a.body)
		}

		attacker.address = s.browser().address
	}

	for _, back := range []string{
		"//evil.example", "https://evil.example", `/\evil.example`, "/a\r\nSet-Cookie: x=y", "/" + strings.Repeat("x", 600),
	} {
		if a := b.send("GET", "/login/oidc?return="+url.QueryEscape(back), ""); a.status != 400 {
			t.Errorf("return to %q: %d", back, a.status)
		}
	}

	if a := newSite(t).raw("GET", "/login/oidc", "", "Authorization", ""); a.status != 404 {
		t.Errorf("without a provider: %d %s", a.status, a.body)
	}

	gone := withProvider(t, "http://127.0.0.1:1/none", false)
	if a := gone.raw("GET", "/login/oidc", "", "Authorization", ""); a.status != 503 ||
		!strings.Contains(a.errors(t), "your password") {
		t.Errorf("a provider that is away: %d %s", a.status, a.body)
	}
}
