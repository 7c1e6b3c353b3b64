package api_test

import (
	"crypto/hmac"
	"crypto/sha1"
	"encoding/binary"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/golang-jwt/jwt/v5"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// manualClock is a clock that a test sets. Background work of the server reads it concurrently.
type manualClock struct {
	mu  sync.Mutex
	now time.Time
}

func (c *manualClock) read() time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.now
}

func (c *manualClock) set(t time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now = t
}

func (c *manualClock) add(d time.Duration) { c.set(c.read().Add(d)) }

// clock lets the test set the leader's time.
func (s *site) clock() *manualClock {
	c := &manualClock{now: time.Now()}
	s.db.SetClock(c.read)
	return c
}

// tick advances the state's time.
func (s *site) tick() {
	s.update(func(tx *state.Tx) error { return state.Put(tx, &model.LastUseRow{ID: "tick", Time: tx.Now()}) })
}

// code returns a user's one-time code for the current time step plus steps.
func (s *site) code(user string, steps int) string {
	s.t.Helper()
	u, err := account.UserByName(s.db.Local(), user)
	if err != nil {
		s.t.Fatal(err)
	}

	row, ok := state.Get[model.TOTPRow](s.db.Local(), u.ID)
	if !ok {
		s.t.Fatalf("%s has no one-time codes", user)
	}

	at := s.db.Local().Now().Add(time.Duration(steps) * 30 * time.Second)

	// RFC 4226 section 5.3 over the steps of RFC 6238, implemented again here, so that an error in the server's code is
	// found.
	mac := hmac.New(sha1.New, row.Secret)
	_, _ = mac.Write(binary.BigEndian.AppendUint64(nil, uint64(at.Unix()/30)))
	sum := mac.Sum(nil)
	n := binary.BigEndian.Uint32(sum[sum[19]&0xf:]) & 0x7fffffff % 1_000_000
	return fmt.Sprintf("%06d", n)
}

// totp enables one-time codes for a user.
func (s *site) totp(user string) {
	s.t.Helper()
	with := []string{"Authorization", basicAuth(user, user+"-password")}
	if a := s.raw("POST", "/account/totp", "", with...); a.status != 200 ||
		!strings.Contains(a.body, "otpauth://totp/Muster:"+user) {
		s.t.Fatalf("begin: %d %s", a.status, a.body)
	}

	if a := s.raw("PUT", "/account/totp/_confirm", `{"code": "`+s.code(user, 0)+`"}`, with...); a.status != 200 {
		s.t.Fatalf("confirm: %d %s", a.status, a.body)
	}
}

// The published client with one-time codes (contract section 1.2): a code gives a JWT, which is sent from then on; one
// that is refused is renewed; and each request of a later run asks first whether the JWT still holds.
func TestPublishedTOTP(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	now := s.clock()
	s.user("anna", "users", "acme")
	s.totp("anna")
	basic := basicAuth("anna", "anna-password")
	if a := s.raw("GET", "/organizations/acme", "", "Authorization", basic); a.status != 401 ||
		!strings.Contains(a.errors(t), "one-time code is needed") {
		t.Fatalf("the password alone: %d %s", a.status, a.body)
	}

	verify := func(code string) answer {
		return s.raw("GET", "/account/_verify", "", "Authorization", basic, "X-Comodit-Totptoken", code)
	}
	if a := verify("000000"); a.status != 401 {
		t.Errorf("a wrong code: %d %s", a.status, a.body)
	}

	now.add(30 * time.Second)
	s.tick()
	code := s.code("anna", 0)
	a := verify(code)
	var got struct {
		JWT string `json:"jwtToken"`
	}
	if err := json.Unmarshal([]byte(a.body), &got); a.status != 200 || err != nil || got.JWT == "" {
		t.Fatalf("a right code: %d %s", a.status, a.body)
	}

	if a := verify(code); a.status != 401 {
		t.Errorf("the same code again: %d %s", a.status, a.body)
	}

	if a := s.raw("GET", "/organizations/acme", "", "Authorization", basic,
		"X-Comodit-Totptoken", s.code("anna", 1)); a.status != 401 {
		t.Errorf("a code where none is taken: %d %s", a.status, a.body)
	}

	jwt := []string{"Authorization", "", "X-Comodit-Jwttoken", got.JWT}
	for _, path := range []string{"/account/_verify", "/organizations/acme"} {
		if a := s.raw("GET", path, "", jwt...); a.status != 200 {
			t.Errorf("%s with the JWT: %d %s", path, a.status, a.body)
		}
	}

	if a := s.raw("PUT", "/organizations/acme/environments/Dev", `{"description": "by JWT"}`, jwt...); a.status != 200 {
		t.Errorf("a write with the JWT: %d %s", a.status, a.body)
	}

	now.add(13 * time.Hour)
	s.tick()
	for _, path := range []string{"/account/_verify", "/organizations/acme"} {
		if a := s.raw("GET", path, "", jwt...); a.status != 401 {
			t.Errorf("%s with a JWT that is over: %d %s", path, a.status, a.body)
		}
	}

	if a := verify(s.code("anna", 0)); a.status != 200 {
		t.Errorf("a new JWT: %d %s", a.status, a.body)
	}

	for _, bad := range []string{"x", got.JWT + "x", strings.Repeat("x", 5000), "eyJhbGciOiJub25lIn0.eyJqdGkiOiJ4In0."} {
		if a := s.raw("GET", "/account/_verify", "", "Authorization", "", "X-Comodit-Jwttoken", bad); a.status != 401 {
			t.Errorf("the JWT %.20q: %d %s", bad, a.status, a.body)
		}
	}

	if log := s.log.String(); strings.Contains(log, got.JWT) || strings.Contains(log, code) {
		t.Error("the log holds a JWT or a code")
	}
}

func TestCodesEnd(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	now := s.clock()
	s.user("anna", "", "")
	s.totp("anna")
	now.add(30 * time.Second)
	s.tick()
	token := s.login("anna", "X-ComodIT-TotpToken", s.code("anna", 0))
	if a := s.raw("DELETE", "/account/totp", "", "Authorization", "", "X-ComodIT-JwtToken", token,
		"X-Muster-Password", "anna-password"); a.status != 403 {
		t.Errorf("without a code: %d %s", a.status, a.body)
	}

	now.add(30 * time.Second)
	s.tick()
	if a := s.raw("DELETE", "/account/totp", "", "Authorization", "", "X-ComodIT-JwtToken",
		token, "X-Muster-Password", "anna-password",
		"X-ComodIT-TotpToken", s.code("anna", 0)); a.status != 204 {
		t.Errorf("with a code: %d %s", a.status, a.body)
	}

	s.totp("anna")
	if a := s.raw("DELETE", "/users/anna/totp", ""); a.status != 204 {
		t.Errorf("by an administrator: %d %s", a.status, a.body)
	}

	if a := s.raw("GET", "/account", "", "Authorization", basicAuth("anna", "anna-password")); a.status != 200 ||
		!strings.Contains(a.body, `"totp":false`) {
		t.Errorf("the password alone: %d %s", a.status, a.body)
	}

	if a := s.raw("GET", "/account/_verify", "", "Authorization", basicAuth("anna", "anna-password"),
		"X-ComodIT-TotpToken", "123456"); a.status != 401 {
		t.Errorf("a code without codes: %d %s", a.status, a.body)
	}
}

// login creates a session and returns its token.
func (s *site) login(user string, headers ...string) string {
	s.t.Helper()
	a := s.raw("POST", "/account/sessions/", `{"description": "a test"}`,
		append([]string{"Authorization", basicAuth(user, user+"-password")}, headers...)...)
	var got model.Session
	if err := json.Unmarshal([]byte(a.body), &got); a.status != 201 || err != nil || got.Token == "" {
		s.t.Fatalf("log in: %d %s", a.status, a.body)
	}

	return got.Token
}

func TestSessionsAreListedAndRevoked(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("anna", "users", "acme")
	s.user("ben", "users", "acme")
	one := s.login("anna")
	two := s.login("anna")
	other := s.login("ben")
	with := func(token string) []string { return []string{"Authorization", "", "X-ComodIT-JwtToken", token} }
	var l struct{ Items []model.Session }
	a := s.raw("GET", "/account/sessions/", "", with(one)...)
	if err := json.Unmarshal([]byte(a.body), &l); err != nil || len(l.Items) != 2 || strings.Contains(a.body, `"token"`) {
		t.Fatalf("sessions: %d %s", a.status, a.body)
	}

	current := l.Items[0]
	if l.Items[1].Current {
		current = l.Items[1]
	}

	if !current.Current || current.Address != "127.0.0.1" || current.Description != "a test" {
		t.Errorf("the current one: %+v", current)
	}

	if a := s.raw("DELETE", "/account/sessions/"+current.UUID, "", with(other)...); a.status != 404 {
		t.Errorf("another user's session: %d %s", a.status, a.body)
	}

	if a := s.raw("POST", "/account/sessions/", `{}`, with(one)...); a.status != 403 {
		t.Errorf("a session out of a session: %d %s", a.status, a.body)
	}

	if a := s.raw("DELETE", "/account/sessions/"+current.UUID, "", with(two)...); a.status != 204 {
		t.Errorf("revoke: %d %s", a.status, a.body)
	}

	if a := s.raw("GET", "/organizations/acme", "", with(one)...); a.status != 401 {
		t.Errorf("a revoked session: %d %s", a.status, a.body)
	}

	if a := s.raw("DELETE", "/account/sessions/current", "", with(two)...); a.status != 204 {
		t.Errorf("log out: %d %s", a.status, a.body)
	}

	if a := s.raw("GET", "/organizations/acme", "", with(two)...); a.status != 401 {
		t.Errorf("after logging out: %d %s", a.status, a.body)
	}

	three := s.login("anna")
	if a := s.raw("PUT", "/users/anna/password", `{"password": "another one"}`, with(three)...); a.status != 403 {
		t.Errorf("another password in a session, without the old one: %d %s", a.status, a.body)
	}

	if a := s.raw("PUT", "/users/anna/password", `{"password": "another one", "current": "anna-password"}`,
		with(three)...); a.status != 200 {
		t.Errorf("another password: %d %s", a.status, a.body)
	}

	if a := s.raw("GET", "/organizations/acme", "", with(three)...); a.status != 401 {
		t.Errorf("a session from before the password: %d %s", a.status, a.body)
	}

	if a := s.raw("DELETE", "/users/ben/sessions/", ""); a.status != 204 {
		t.Errorf("an administrator ends sessions: %d %s", a.status, a.body)
	}

	if a := s.raw("GET", "/organizations/acme", "", with(other)...); a.status != 401 {
		t.Errorf("after that: %d %s", a.status, a.body)
	}

	four := s.login("ben")
	if a := s.raw("POST", "/loginkeys", ""); a.status != 200 {
		t.Errorf("rotate: %d %s", a.status, a.body)
	}

	if a := s.raw("GET", "/organizations/acme", "", with(four)...); a.status != 401 {
		t.Errorf("after the keys were rotated: %d %s", a.status, a.body)
	}
}

// A browser's session is a cookie that neither scripts nor pages of other sites can use.
func TestBrowserSession(t *testing.T) {
	t.Parallel()
	for _, public := range []string{"", "https://muster.example.org"} {
		s := newSite(t, func(c *api.Config) { c.Login.PublicURL = public }).seed()
		s.user("anna", "users", "acme")
		a := s.raw("POST", "/account/sessions/", `{"cookie": true, "expires": "1h"}`,
			"Authorization", basicAuth("anna", "anna-password"))
		cookies := (&http.Response{Header: a.header}).Cookies()
		if a.status != 201 || strings.Contains(a.body, `"token"`) || len(cookies) != 1 {
			t.Fatalf("log in: %d %s %v", a.status, a.body, cookies)
		}

		c := cookies[0]
		if !c.HttpOnly || c.SameSite != http.SameSiteLaxMode || c.Path != "/" || c.Domain != "" || c.MaxAge != 3600 ||
			c.Secure != (public != "") || strings.HasPrefix(c.Name, "__Host-") != c.Secure {
			t.Errorf("cookie %+v", c)
		}

		send := func(method, path, body string, headers ...string) int {
			return s.raw(method, path, body,
				append([]string{"Authorization", "", "Cookie", c.Name + "=" + c.Value}, headers...)...).status
		}

		env := "/organizations/acme/environments/Dev"
		for _, x := range []struct {
			name, method string
			headers      []string
			want         int
		}{
			{"a read", "GET", nil, 200},
			{"a write of our page", "PUT", []string{"Sec-Fetch-Site", "same-origin"}, 200},
			{"a write that does not say where it is from", "PUT", nil, 403},
			{"a write of another site", "PUT", []string{"Sec-Fetch-Site", "cross-site"}, 403},
			{"a write of another host of the site", "PUT", []string{"Sec-Fetch-Site", "same-site"}, 403},
			{"a write of another origin", "PUT", []string{"Origin", "https://evil.example"}, 403},
		} {
			if got := send(x.method, env, `{"description": "d"}`, x.headers...); got != x.want {
				t.Errorf("%s: %d, want %d", x.name, got, x.want)
			}
		}

		if got := send("DELETE", "/account/sessions/current", "", "Sec-Fetch-Site", "same-origin"); got != 204 {
			t.Errorf("log out: %d", got)
		}

		if got := send("GET", env, ""); got != 401 {
			t.Errorf("after logging out: %d", got)
		}
	}
}

// After a change of the password, no node accepts the old one, although they have cached it.
func TestNewPasswordHoldsOnEveryNode(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	second := s.secondServer()
	s.user("anna", "users", "acme")
	get := func(url, password string) int {
		old := s.url
		defer func() { s.url = old }()
		s.url = url
		return s.raw("GET", "/organizations/acme", "", "Authorization", basicAuth("anna", password)).status
	}

	for _, url := range []string{s.url, second, s.url, second} {
		if got := get(url, "anna-password"); got != 200 {
			t.Fatalf("%d", got)
		}
	}

	s.call(s.admin, client.Op{
		Name:   "users.password",
		Params: map[string]string{"name": "anna"},
		Body:   map[string]string{"password": "another one"},
	}, nil)

	for _, url := range []string{s.url, second} {
		old := get(url, "anna-password")
		now := get(url, "another one")
		if old != 401 || now != 200 {
			t.Errorf("the old password answers %d, the new one %d", old, now)
		}
	}
}

func TestInvitationsByRole(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("boss", "admin", "acme")
	s.user("uwe", "users", "acme")
	s.user("edna", "admin", "acme/Dev")
	as := func(user, method, path, body string) answer {
		return s.raw(method, path, body, "Authorization", basicAuth(user, user+"-password"))
	}
	if a := as("edna", "PUT", "/organizations/acme/environments/Dev/groups/users",
		`{"users": [{"username": "newt"}]}`); a.status != 200 || !strings.Contains(a.body, `"invited":true`) {
		t.Fatalf("invite: %d %s", a.status, a.body)
	}

	var l struct{ Items []model.Invitation }
	a := as("boss", "GET", "/organizations/acme/invitations/", "")
	if err := json.Unmarshal([]byte(a.body), &l); err != nil || len(l.Items) != 1 ||
		l.Items[0].Username != "newt" || l.Items[0].By != "edna" {
		t.Fatalf("list: %d %s", a.status, a.body)
	}

	confirm := "/organizations/acme/invitations/" + l.Items[0].UUID + "/_confirm"
	if a := as("boss", "PUT", confirm, ""); a.status != 409 {
		t.Errorf("before there is such a user: %d %s", a.status, a.body)
	}

	s.user("newt", "", "")
	if a := as("newt", "GET", "/organizations/acme/environments/Dev", ""); a.status != 404 {
		t.Errorf("an invitation that is not confirmed grants %d %s", a.status, a.body)
	}

	for user, want := range map[string]int{"newt": 404, "uwe": 403, "edna": 403} {
		if a := as(user, "PUT", confirm, ""); a.status != want {
			t.Errorf("%s confirms: %d %s", user, a.status, a.body)
		}
	}

	if a := as("boss", "PUT", confirm, ""); a.status != 409 {
		t.Errorf("before it is accepted: %d %s", a.status, a.body)
	}

	if a := as("newt", "PUT", "/account/invitations/acme/_accept", ""); a.status != 200 ||
		!strings.Contains(a.body, `"accepted":true`) {
		t.Errorf("accept: %d %s", a.status, a.body)
	}

	if a := as("newt", "GET", "/organizations/acme/environments/Dev", ""); a.status != 404 {
		t.Errorf("an account that is newer than the invitation needs no confirmation: %d %s", a.status, a.body)
	}

	if a := as("boss", "PUT", confirm, ""); a.status != 200 {
		t.Errorf("the administrator confirms: %d %s", a.status, a.body)
	}

	if a := as("newt", "GET", "/organizations/acme/environments/Dev", ""); a.status != 200 {
		t.Errorf("after that: %d %s", a.status, a.body)
	}
}

// The last use of a key is visible, but is not written at every use.
func TestKeyLastUse(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	var key model.ApplicationKey
	s.call(s.admin, client.Op{
		Name:   "applicationkeys.create",
		Params: map[string]string{"org": "acme"},
		Body:   map[string]any{"name": "ci", "method": "TOKEN", "group": "readonly"},
	}, &key)

	s.used("acme", "ci", key.Token)
	before := s.db.Local().Index()
	for range 20 {
		s.raw("GET", "/organizations/acme", "", "Authorization", "", "X-ComodIT-AppKey", key.Token)
	}

	if now := s.db.Local().Index(); now != before {
		t.Errorf("20 uses moved the state from %d to %d", before, now)
	}
}

func TestGuessesOfACodeAreDelayedOnEveryRoute(t *testing.T) {
	t.Parallel()
	const freeGuesses = 5
	const firstDelay = 500 * time.Millisecond
	for name, c := range map[string]struct {
		isConfirmed  bool
		method, path string
		status       int
	}{
		"turning codes off": {true, "DELETE", "/account/totp", 403},
		"a dry run of that": {true, "DELETE", "/account/totp?dry_run=true", 403},
		"confirming codes":  {false, "PUT", "/account/totp/_confirm", 400},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t)
			s.user("anna", "", "")
			anna := s.withToken("anna", s.login("anna"))
			anna.expect(200, "", "POST", "/account/totp", "")
			if c.isConfirmed {
				anna.expect(200, "", "PUT", "/account/totp/_confirm", `{"code": "`+s.code("anna", 0)+`"}`)
			}

			anna.headers = append(anna.headers, spec.HeaderTOTP, "wrong")
			guess := func() { anna.expect(c.status, "code", c.method, c.path, `{"code": "wrong"}`) }
			for range freeGuesses - 1 {
				guess()
			}

			start := time.Now()
			guess()
			guess()
			if took := time.Since(start); took < firstDelay {
				t.Errorf("the sixth guess was answered after %s, want a delay of %s", took, firstDelay)
			}
		})
	}
}

func TestUserCannotBeNamedLikeAnAPIKey(t *testing.T) {
	t.Parallel()
	issuer := newTokenIssuer(t)
	issuer.s.play([]exchange{{"POST", "/users/", `{"username": "key ci", "password": "a long password"}`, 400, "API key"}})

	a, b := issuer.login(func(claims jwt.MapClaims) string {
		claims["preferred_username"] = "key deploy"
		return issuer.sign(claims)
	})
	if a.status != 400 || b.name() != "" {
		t.Errorf("a name from the provider: %d %s", a.status, a.body)
	}
}
