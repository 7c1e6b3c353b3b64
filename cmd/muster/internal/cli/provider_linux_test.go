//go:build lab

package cli

import (
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/lab/glewlwyd"
)

// newShellWithProvider returns a shell whose server creates accounts for people who log in at a real provider.
func newShellWithProvider(t *testing.T, people ...string) (sh *shell, provider *glewlwyd.Provider) {
	t.Helper()
	sh = newShellWith(t, nil, func(cfg *api.Config, apiURL string) {
		provider = glewlwyd.New(t, apiURL, people...)
		oidc, err := auth.NewProvider(auth.ProviderConfig{
			Issuer:       provider.Issuer,
			ClientID:     "muster",
			ClientSecret: func() string { return glewlwyd.ClientSecret },
			Scopes:       []string{},
			GroupsClaim:  "groups",
		})
		if err != nil {
			t.Fatal(err)
		}

		cfg.Login = api.Login{PublicURL: apiURL, OIDC: oidc, OIDCRegister: true}
	})

	return sh, provider
}

// signInAtProvider signs a browser in through the provider, and returns the token in its cookie.
func (sh *shell) signInAtProvider(provider *glewlwyd.Provider, user, selector string) string {
	sh.t.Helper()
	jar, _ := cookiejar.New(nil) // it never fails
	browser := &http.Client{
		Jar:           jar,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	get := func(path string) *http.Response {
		resp, err := browser.Get(sh.env["MUSTER_SERVER"] + path)
		if err != nil || resp.StatusCode != http.StatusFound {
			sh.t.Fatalf("GET %s: %v, %v", path, resp, err)
		}

		_ = resp.Body.Close()
		return resp
	}

	back := provider.Approve(user, get("/login/oidc"+selector).Header.Get("Location"))
	for _, cookie := range get("/login/oidc/callback?" + back.Encode()).Cookies() {
		if cookie.Name == "muster_session" {
			return cookie.Value
		}
	}

	sh.t.Fatal("the login set no session cookie")
	return ""
}

func TestLoginGroupsAndReauthenticationWithRealProvider(t *testing.T) {
	sh, provider := newShellWithProvider(t, "anna")
	advance := sh.stopClock()
	sh.ok("org create acme")
	sh.ok("group add admin oidc:ops --org acme")
	admin := &shell{t: t, db: sh.db, dir: sh.dir, env: sh.env}
	opened := sh.asDesktopUser()
	logIn := func() {
		running := sh.startTyping(strings.NewReader(""), "login")
		sh.approve(sh.signInAtProvider(provider, "anna", ""), opened())
		running.succeeds(t)
	}

	// The provider's groups grant access.
	logIn()
	if _, _, status := sh.run("org show acme"); status == exitDone {
		t.Error("anna has access without a group")
	}

	provider.SetGroups("anna", "staff", "ops")
	logIn()
	sh.ok("org show acme")

	// This provider sends no usable auth_time, even when asked with max_age.
	browser, err := client.New(client.Config{URL: sh.env["MUSTER_SERVER"],
		JWT: sh.signInAtProvider(provider, "anna", "?recent=true")})
	if err != nil {
		t.Fatal(err)
	}

	challenge := approvalQuery(t, newBrowserLogin("", true).address(url.Values{})+"\n").Get("challenge")
	if _, err := browser.CreateCLICode(t.Context(), spec.CLILogin{Challenge: challenge, Recent: true}); err == nil {
		t.Error("a login without auth_time counts as a reauthentication")
	}

	// So reauthentication falls back to a code.
	link := admin.ok("user mfa-link anna")
	enrolled := sh.startTyping(strings.NewReader(link), "account mfa enroll -o jsonpath={.secret}").succeeds(t)
	nextCode := func() string { return oneTimeCode(t, strings.TrimSpace(enrolled), advance(time.Minute), 0) }
	sh.startTyping(strings.NewReader(nextCode()), "account mfa confirm").succeeds(t)
	sh.ok("org login-policy oidc --org acme")
	if _, errs, _ := admin.run("org show acme"); !strings.Contains(errs, "requires the OpenID provider") {
		t.Errorf("a password under oidc: %s", errs)
	}

	advance(16 * time.Minute)
	keyboard, terminal := testenv.Terminal(t)
	running := sh.startTyping(terminal, "group add readonly oidc:staff --org acme")
	awaitEcho(t, terminal, false)
	_, _ = keyboard.WriteString(nextCode() + "\n")
	if out := running.succeeds(t); !strings.Contains(out, "one-time code") {
		t.Errorf("no code was asked for: %s", out)
	}

	// A login anywhere replaces the groups, also for the command line's existing session.
	provider.SetGroups("anna")
	sh.signInAtProvider(provider, "anna", "")
	if _, _, status := sh.run("org show acme"); status == exitDone {
		t.Error("anna keeps her access without a group")
	}
}
