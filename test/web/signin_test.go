//go:build lab

package web

import (
	"crypto/hmac"
	"crypto/sha1"
	"encoding/base32"
	"encoding/binary"
	"fmt"
	"testing"
	"time"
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
	s.Do("PUT", "/account/totp/_confirm", map[string]string{"code": oneTimeCode(t, secret, 0)})
	p.Fill("Password", s.Password)
	p.Click("Sign in")
	p.See("One-time code")
	p.Fill("One-time code", oneTimeCode(t, secret, 1))
	p.Click("Sign in")
	p.Wait(`!document.querySelector("dialog")`)
	p.See("Get started", "Live")
}
