package api_test

import (
	"net/http"
	"strings"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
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
		a := s.raw(c.method, c.path, c.body, "Authorization", "", "Cookie", cookie.Name+"="+cookie.Value, "Sec-Fetch-Site", "same-origin")
		if !strings.Contains(a.body, c.want) {
			t.Errorf("%s %s: %d %s, want %s", c.method, c.path, a.status, a.body, c.want)
		}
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
		if a := s.raw("GET", "/account", "", "Authorization", "", header[0], header[1]); (a.header.Get("WWW-Authenticate") != "") != asks {
			t.Errorf("%v: %d %v", header, a.status, a.header)
		}
	}
}

func TestAnswersCannotBeFramed(t *testing.T) {
	t.Parallel()
	if a := newSite(t).raw("GET", "/account", ""); !strings.Contains(a.header.Get("Content-Security-Policy"), "frame-ancestors 'none'") {
		t.Error(a.header)
	}
}

func TestVNCWithTLSRefusesItsOwnHostWithout(t *testing.T) {
	t.Parallel()
	s := newSite(t, withMachines, withConsoles, func(cfg *api.Config) { cfg.Login.TLS = true }).seed()
	s.machine("vm", model.InstanceRunning)
	for scheme, refused := range map[string]bool{"http": true, "https": false} {
		a := s.raw("GET", installed+"/machine/vnc/ws", "", "Origin", scheme+"://"+s.server.Listener.Addr().String())
		if strings.Contains(a.body, "other sites") != refused {
			t.Errorf("%s: %d %s", scheme, a.status, a.body)
		}
	}
}
