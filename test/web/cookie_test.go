//go:build lab

package web

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/internal/poll"
)

// The attacker's page is on another site, and then on another port of the same site, to which SameSite does not apply.
func TestOtherOriginsCannotUseTheSession(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Victim")
	attacker := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, "<html><body>attack")
	}))
	defer attacker.Close()

	p := s.Open("{O}/settings")
	wantAbsent(t, "what scripts can read", p.Eval("[document.cookie, localStorage, sessionStorage]"), "eyJ")
	p.Allow("") // the browser reports each attack
	target := p.Origin + "/api/organizations/Victim/environments/"
	for _, host := range []string{"attacker.test", "muster.test"} {
		p.Do(chromedp.Navigate(strings.Replace(attacker.URL, "127.0.0.1", host, 1)))
		p.Eval(`fetch("` + target +
			`", {method: "POST", mode: "no-cors", credentials: "include", body: '{"name": "forged"}'}).catch(String)`)
		wantAbsent(t, "a read from "+host,
			p.Eval(`fetch("`+target+`", {credentials: "include"}).then((r) => r.text(), String)`), "Production")

		p.mu.Lock()
		p.faults = nil
		p.mu.Unlock()
		p.Eval(`document.body.append(Object.assign(document.createElement("iframe"), {src: "` + p.Origin + `/"}))`)
		poll.Until(t, "the refusal of the frame", func() bool {
			p.mu.Lock()
			defer p.mu.Unlock()
			return slices.ContainsFunc(p.faults, func(fault string) bool { return strings.Contains(fault, "frame-ancestors") })
		})

		p.Eval(call("document.body.insertAdjacentHTML", "beforeend",
			`<form method="post" enctype="text/plain" action="`+target+
				`"><input name='{"name": "forged", "description": "' value='"}'></form>`))
		p.Eval("setTimeout(() => document.forms[0].submit(), 100)")
		p.See("pages of other sites are refused")
	}

	wantAbsent(t, "the organization", s.Do("GET", "{O}/environments/", nil), "forged")
	p.Go("{O}/settings")
	p.See("Production") // the session was there to be abused
}

func TestSignInReplacesAPlantedCookie(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Fixation")
	var planted struct{ Token string }
	must(t, json.Unmarshal([]byte(s.NewUser("planter", "{O}/groups/readonly").Do("POST", "/account/sessions/", "{}")),
		&planted))
	p := s.Browser()
	p.Go("{O}/settings")
	p.Fill("User name", s.User)
	p.Fill("Password", s.Password)
	cookie := "muster_session=" + planted.Token + "; path=/"
	if strings.HasPrefix(s.URL, "https:") {
		cookie = "__Host-" + cookie + "; secure"
	}

	p.Eval(`(document.cookie = "` + cookie + `")`)
	p.Click("Sign in")
	p.See("Add environment")
	wantAbsent(t, "the cookie", p.Eval("document.cookie"), planted.Token)
	if who := p.Eval(`fetch("/api/account", {headers: {"` + spec.HeaderJWT + `": "` + planted.Token +
		`"}}).then((r) => r.json()).then((a) => a.username)`); who != "planter" {
		t.Errorf("the planted session now belongs to %s", who)
	}
}

func TestAddressesOfDevAndWebSignInOnce(t *testing.T) {
	t.Parallel()
	lab.Bin(t)
	_, err := lab.browser() // the code must not wait for it
	must(t, err)
	s := lab.Dev(t)
	var printed struct{ Web string }
	text, err := os.ReadFile(filepath.Join(s.Dir, "dev.json"))
	must(t, err)
	must(t, json.Unmarshal(text, &printed))
	p := s.Browser()
	p.Go(strings.TrimPrefix(printed.Web, s.URL))
	p.See("Sign in as " + s.User + "?")
	p.Axe()
	if got := p.Eval(`fetch("/api/login").then((response) => response.text())`); strings.Contains(got, "true") ||
		strings.Contains(p.Eval("location.href"), "code") {
		t.Errorf("before the user has agreed, the page is at %s and the server reports %s", p.Eval("location.href"), got)
	}

	p.AgreeToSignIn()
	p.Wait(`location.href.endsWith("/o/Dev")`)

	other := s.Browser()
	other.Go(strings.TrimPrefix(printed.Web, s.URL))
	other.See("was used or has expired")

	password := filepath.Join(t.TempDir(), "password")
	must(t, os.WriteFile(password, []byte(s.Password), 0o600))
	address, err := exec.Command(filepath.Join(lab.Bin(t), "muster"), "web", "--print", "--org", "Dev", "--server", s.URL+"/api", "--user", s.User,
		"--password-file", password).Output()
	must(t, err)
	other.Go(strings.TrimPrefix(strings.TrimSpace(string(address)), s.URL))
	other.AgreeToSignIn()
	other.See("Overview")
}
