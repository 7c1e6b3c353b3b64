//go:build lab

package web

import (
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"regexp"
	"testing"
	"time"

	"golang.org/x/oauth2"
)

// oneTimeCode returns the code of RFC 6238 for the present time step plus steps.
func oneTimeCode(t *testing.T, secret string, steps int64) string {
	key, err := base32.StdEncoding.WithPadding(base32.NoPadding).DecodeString(secret)
	must(t, err)
	mac := hmac.New(sha1.New, key)
	must(t, binary.Write(mac, binary.BigEndian, time.Now().Unix()/30+steps))
	sum := mac.Sum(nil)
	return fmt.Sprintf("%06d", binary.BigEndian.Uint32(sum[sum[19]&15:])&0x7fffffff%1_000_000)
}

func TestSessionIsRenewedWithOneTimeCodeBeforeItEnds(t *testing.T) {
	t.Parallel()
	s := *lab.Organization(t, "Sessions")
	s.Do("POST", "/users/", `{"username": "founder", "password": "pässwörd of €10", "admin": true}`)
	s.User = "founder"
	s.Password = "pässwörd of €10"
	p := s.Open("/")
	p.Fill("Name", "Founded")
	p.Click("Create organization")
	p.See("Get started")

	p.Eval(call(`((credentials) => fetch("/api/account/sessions/", {
		method: "POST", body: '{"cookie": true, "expires": "9m"}', headers: { Authorization: "Basic " + btoa(unescape(encodeURIComponent(credentials))) },
	}))`, s.User+":"+s.Password))
	p.Go("/")
	p.See("Your session ends soon")
	p.Axe()
	secret := decodeAs[struct{ Secret string }](t, s.Do("POST", "/account/totp", nil)).Secret
	p.Eval(confirmCodes(oneTimeCode(t, secret, 0)))
	p.Fill("Password", s.Password)
	p.Click("Sign in")
	p.See("One-time code")
	p.Fill("One-time code", oneTimeCode(t, secret, 1))
	p.Click("Sign in")
	p.Wait(`!document.querySelector("dialog")`)
	p.See("Get started", "Live")
}

// confirmCodes returns a script that turns on one-time codes in the page's own session. Doing that anywhere else would
// end the session.
func confirmCodes(code string) string {
	return call(`((code) => fetch("/api/account/totp/_confirm", { method: "PUT", body: JSON.stringify({ code }) }))`, code)
}

func TestLoginPolicyIsSetAndAUserEnrollsWithALink(t *testing.T) {
	t.Parallel()
	s := lab.Organization(t, "Policy")
	member := s.NewUser("policy-member", "{O}/groups/users")
	owner := s.NewUser("policy-owner", "{O}/groups/admin")
	p := owner.Open("/o/Policy/quota")
	memberPage := member.Open("/")

	secret := decodeAs[struct{ Secret string }](t, owner.Do("POST", "/account/totp", nil)).Secret
	p.Eval(confirmCodes(oneTimeCode(t, secret, 0)))
	p.Go("/o/Policy/quota") // the page reads the account when it loads
	p.See("Login policy")

	// The test cannot wait 15 minutes, so it opens the dialog as a refused request does.
	p.Eval(`import(performance.getEntriesByType("resource").find((file) => file.name.endsWith("/api.js")).name)
		.then((api) => void api.confirmLogin())`)
	p.See("Confirm your login")
	p.Axe()
	p.Fill("One-time code", oneTimeCode(t, secret, 1))
	p.Click("Confirm")
	p.Gone("Confirm your login")

	p.Click("Change policy")
	p.Fill("Require", "A second factor")
	p.Click("Save")
	p.Wait(`!document.querySelector("dialog")`)
	p.Click("Create link")
	p.Fill("Your password", owner.Password)
	p.Fill("User name", member.User)
	p.Press("\r")
	p.See("It works once")
	link := regexp.MustCompile(`/account/enroll#token=\w+`).FindString(p.Text())

	memberPage.Go(link)
	memberPage.See("Policy requires a second factor")
	memberPage.Click("Show secret")
	memberPage.See("Add this secret")
	secret = regexp.MustCompile(`[A-Z2-7]{32}`).FindString(memberPage.Text())
	memberPage.Fill("One-time code", oneTimeCode(t, secret, 0))
	memberPage.Click("Turn on")
	memberPage.See("One-time codes are on")
	memberPage.Gone("requires a second factor")
}

func TestCommandLineLoginIsApprovedAndShowsItsCode(t *testing.T) {
	t.Parallel()
	user := lab.Organization(t, "Approval").NewUser("cli-user", "{O}/groups/users")
	verifier := oauth2.GenerateVerifier()
	p := user.Open("/account/cli?challenge=" + oauth2.S256ChallengeFromVerifier(verifier))
	p.See("Log in as cli-user?")
	p.Axe()
	p.Click("Approve")
	p.See("Paste this code")
	code := regexp.MustCompile(`\b[A-Z2-7]{26}\b`).FindString(p.Text())
	user.Do("POST", "/login/token", map[string]string{"code": code, "verifier": verifier})
}
