package serve

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
)

func TestLoginConfiguration(t *testing.T) {
	for _, c := range []struct {
		cfg  config
		want string
	}{
		{config{
			TrustedProxies: "10.0.0.0/8,192.0.2.1",
			ProxyProtocol:  true,
			SMTP:           "smtp://mail:25",
			SMTPFrom:       "m@example.org",
		}, ""},
		{config{TrustedProxies: "nowhere"}, "trusted-proxies"},
		{config{ProxyProtocol: true}, "needs --trusted-proxies"},
		{config{SMTP: "smtps://mail:465", SMTPFrom: "m@example.org"}, ""},
		{config{SMTP: "mail:25", SMTPFrom: "m@example.org"}, "smtp"},
		{config{SMTP: "smtp://a:secret@mail:25", SMTPFrom: "m@example.org"}, "smtp-password-file"},
		{config{SMTP: "smtp://mail:25"}, "smtp-from"},
	} {
		err := errors.Join(c.cfg.checkWeb(), c.cfg.checkLogin())
		if (c.want == "" && err != nil) || !strings.Contains(fmt.Sprint(err), c.want) ||
			strings.Contains(fmt.Sprint(err), "secret") {
			t.Errorf("%+v: %v", c.cfg, err)
		}
	}
}

func TestOpenIDConfiguration(t *testing.T) {
	for _, c := range []struct {
		o           oidc
		public, say string
	}{
		{oidc{}, "", ""},
		{oidc{Issuer: "https://login.example.org", ClientID: "muster"}, "https://muster.example.org/api", ""},
		{oidc{Issuer: "https://login.example.org", ClientID: "muster"}, "", "needs --public-url"},
		{oidc{Issuer: "http://login.example.org", ClientID: "muster"}, "https://muster.example.org/api", "needs https"},
		{oidc{Issuer: "https://login.example.org"}, "https://muster.example.org/api", "client id"},
		{oidc{Register: true}, "", "need --oidc-issuer"},
	} {
		err := (&config{OIDC: c.o, PublicURL: c.public}).checkLogin()
		if (c.say == "" && err != nil) || !strings.Contains(fmt.Sprint(err), c.say) {
			t.Errorf("%+v: %v", c.o, err)
		}
	}

	for text, want := range map[string]string{
		"oidc-issuer: https://login.example.org\n": "--public-url",
		"trusted-proxies: nowhere\n":               "--trusted-proxies",
	} {
		if _, err := loaded(t, "name: n1\n"+text); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", text, err)
		}
	}
}

func TestProxyProtocol(t *testing.T) {
	for proxies, want := range map[string]string{"127.0.0.1": "203.0.113.9:77", "192.0.2.1": ""} {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}

		ln, err = config{TrustedProxies: proxies, ProxyProtocol: true}.withProxyProtocol(ln)
		if err != nil {
			t.Fatal(err)
		}

		s := &http.Server{
			Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { io.WriteString(w, r.RemoteAddr) }),
		}
		t.Cleanup(func() { s.Close() })
		go s.Serve(ln)
		conn, err := net.Dial("tcp", ln.Addr().String())
		if err != nil {
			t.Fatal(err)
		}

		t.Cleanup(func() { conn.Close() })
		fmt.Fprintf(conn, "PROXY TCP4 203.0.113.9 198.51.100.1 77 8000\r\nGET / HTTP/1.1\r\nHost: x\r\n\r\n")
		resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(err)
		}

		b, err := io.ReadAll(resp.Body)
		if err != nil || (want != "" && string(b) != want) || (want == "" && resp.StatusCode != 400) {
			t.Errorf("with %s trusted: %d %s %v", proxies, resp.StatusCode, b, err)
		}
	}
}
