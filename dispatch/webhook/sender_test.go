package webhook

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/egress"
)

const testSecret = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

// noServer refuses connections. The address of a closed test server may not: another test can get its port.
const noServer = "http://127.0.0.1:1"

// hookAt returns a webhook with the address of a test server.
func hookAt(t *testing.T, address string) model.Webhook {
	t.Helper()
	u, err := url.Parse(address)
	if err != nil {
		t.Fatal(err)
	}

	port, err := strconv.Atoi(u.Port())
	if err != nil {
		t.Fatal(err)
	}

	return model.Webhook{
		Name:                 "h",
		Method:               "POST",
		Protocol:             strings.ToUpper(u.Scheme),
		ServerName:           u.Hostname(),
		Port:                 &port,
		Path:                 "/in",
		AuthenticationMethod: "NO_AUTH",
		Events:               []string{"*"},
		SigningSecret:        testSecret,
	}
}

func local() []netip.Prefix { return []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")} }

// TestSignature uses the example of the Standard Webhooks specification.
func TestSignature(t *testing.T) {
	t.Parallel()
	w := model.Webhook{SigningSecret: testSecret}
	key, err := w.SigningKey()
	if err != nil {
		t.Fatal(err)
	}

	got := Sign(key, "msg_p5jXN8AQM9LWM0D4loKWxJek", "1614265330", []byte(`{"test": 2432232314}`))
	if got != "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=" {
		t.Errorf("signature %s", got)
	}
}

func TestAddresses(t *testing.T) {
	t.Parallel()
	s := NewSender([]netip.Prefix{netip.MustParsePrefix("10.1.0.0/16"), netip.MustParsePrefix("fd00:1::/32")})
	for text, want := range map[string]bool{
		"93.184.216.34": true, "2606:2800:220:1::1": true, "10.1.2.3": true, "::ffff:10.1.2.3": true,
		"fd00:1::5": true, "64:ff9b::5db8:d822": true,
		"10.2.0.1": false, "127.0.0.1": false, "::1": false, "::ffff:127.0.0.1": false,
		"::ffff:169.254.169.254": false, "169.254.169.254": false,
		"192.168.1.1": false, "172.16.0.1": false, "100.64.0.1": false, "0.0.0.0": false,
		"0.1.2.3": false, "::": false, "::7f00:1": false,
		"64:ff9b::7f00:1": false, "64:ff9b::a9fe:a9fe": false, "64:ff9b:1::1": false, "2002:7f00:1::": false,
		"2002:a00:1::": false, "2001::1": false,
		"fe80::1": false, "fe80::1%eth0": false, "2606:2800:220:1::1%1": false, "fd00:2::1": false,
		"fec0::1": false, "224.0.0.1": false, "ff02::1": false,
		"255.255.255.255": false, "240.0.0.1": false, "198.18.0.1": false, "192.0.2.1": false,
		"2001:db8::1": false, "192.0.0.170": false,
	} {
		if got := s.dialer.Allowed(netip.MustParseAddr(text)); got != want {
			t.Errorf("%s is allowed: %t, want %t", text, got, want)
		}
	}
}

// TestConnectsOnlyToCheckedAddresses checks that a name with a forbidden address is refused, and that each
// name is resolved only once, since a second response could differ.
func TestConnectsOnlyToCheckedAddresses(t *testing.T) {
	t.Parallel()
	s := NewSender(nil)
	asked := 0
	dialed := ""
	var answer []netip.Addr
	s.dialer.Resolve = func(context.Context, string) ([]netip.Addr, error) {
		asked++
		return answer, nil
	}

	s.dialer.Dial = func(_ context.Context, _, address string) (net.Conn, error) {
		dialed = address
		return nil, errors.New("no")
	}

	for _, c := range []struct {
		addrs   []string
		dialed  string
		refused bool
	}{
		{[]string{"93.184.216.34"}, "93.184.216.34:443", false},
		{[]string{"93.184.216.34", "127.0.0.1"}, "", true},
		{[]string{"::ffff:10.0.0.1"}, "", true},
		{nil, "", true},
	} {
		answer = nil
		asked = 0
		dialed = ""
		for _, a := range c.addrs {
			answer = append(answer, netip.MustParseAddr(a))
		}

		_, err := s.dialer.DialContext(t.Context(), "tcp", "hook.example.org:443")
		var forbidden *egress.ForbiddenError
		if err == nil || asked != 1 || dialed != c.dialed || errors.As(err, &forbidden) != c.refused {
			t.Errorf("%v: resolved %d times, dialed %q, %v", c.addrs, asked, dialed, err)
		}
	}

	for _, host := range []string{"127.0.0.1:80", "[::1]:80", "[::ffff:127.0.0.1]:80", "[fe80::1%25lo]:80"} {
		if _, err := s.dialer.DialContext(t.Context(), "tcp", host); err == nil || dialed != "" {
			t.Errorf("%s was dialed: %q, %v", host, dialed, err)
		}
	}
}

// TestAttempts checks the requests, and the records of various responses.
func TestAttempts(t *testing.T) {
	t.Parallel()
	inner := 0
	var got *http.Request
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		got = r.Clone(context.Background())
		switch r.URL.Path {
		case "/moved":
			http.Redirect(w, r, "/inner", http.StatusFound)
		case "/inner":
			inner++
		case "/long":
			_, _ = w.Write(make([]byte, 4<<20))
		case "/bad":
			w.WriteHeader(http.StatusInternalServerError)
		default:
			w.WriteHeader(http.StatusNoContent)
		}
	}))
	defer server.Close()

	s := NewSender(local())
	defer s.Close()

	hook := hookAt(t, server.URL)
	d := notify.Message{
		ID:           "msg_1",
		Deliveries:   []model.Delivery{{ID: "msg_1", Kind: "host.created", Object: "X", Time: time.Unix(1, 0)}},
		Organization: "acme",
		Webhook:      &hook,
	}

	d.Webhook.Parameters = []model.Pair{{Name: "k", Value: "s3cret", Secret: true}}
	d.Webhook.Headers = []model.Pair{{Name: "X-Mine", Value: "yes"}, {Name: "webhook-id", Value: "forged"}}
	d.Webhook.AuthenticationMethod = "BASIC_AUTH"
	d.Webhook.Username = "u"
	d.Webhook.Token = "t0ken"
	for path, want := range map[string]struct {
		status int
		says   string
	}{"/in": {204, ""}, "/moved": {302, "redirects"}, "/long": {200, ""}, "/bad": {500, "500"}} {
		d.Webhook.Path = path
		rec := s.Send(t.Context(), &d, time.Unix(1_700_000_000, 0))
		if rec.Status != want.status || (rec.Error == "") != (want.says == "") || !strings.Contains(rec.Error, want.says) ||
			strings.Contains(rec.URL+rec.Error, "s3cret") {
			t.Errorf("%s: %+v", path, rec)
		}

		user, token, _ := got.BasicAuth()
		if got.Header.Get("webhook-id") != "msg_1" || got.Header.Get("webhook-timestamp") != "1700000000" ||
			!strings.HasPrefix(got.Header.Get("webhook-signature"), "v1,") ||
			got.Header.Get("X-Mine") != "yes" || user != "u" || token != "t0ken" || got.URL.Query().Get("k") != "s3cret" {
			t.Errorf("%s: %v %s", path, got.Header, got.URL)
		}
	}

	if inner > 0 {
		t.Error("a redirect was followed")
	}

	hook.Port = hookAt(t, noServer).Port
	if rec := s.Send(t.Context(), &d, time.Now()); rec.Error == "" || strings.Contains(rec.Error, "s3cret") {
		t.Errorf("a stopped server: %+v", rec)
	}

	if rec := NewSender(nil).Send(t.Context(), &d, time.Now()); !strings.Contains(rec.Error, "webhook-allow") {
		t.Errorf("a private address: %+v", rec)
	}
}
