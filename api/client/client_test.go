package client_test

import (
	"context"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
)

// serve starts a server with this handler, and returns a client.
func serve(t *testing.T, h http.HandlerFunc, change ...func(*client.Config)) *client.Client {
	t.Helper()
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	cfg := client.Config{URL: s.URL + "/api/", User: "anna", Password: "pw"}
	for _, f := range change {
		f(&cfg)
	}

	c, err := client.New(cfg)
	if err != nil {
		t.Fatalf("make a client: %v", err)
	}

	return c
}

func show(org string) client.Op {
	return client.Op{Name: "organizations.show", Params: map[string]string{"org": org}}
}

func TestRequestFormat(t *testing.T) {
	var got *http.Request
	c := serve(t, func(w http.ResponseWriter, r *http.Request) {
		got = r
		_, _ = w.Write([]byte(`{"name":"a b"}`))
	})

	var o model.Organization
	if err := c.Call(t.Context(), show("a b/ü"), &o); err != nil || o.Name != "a b" {
		t.Fatalf("%+v, %v", o, err)
	}

	user, password, _ := got.BasicAuth()
	if got.URL.EscapedPath() != "/api/organizations/a%20b%2F%C3%BC" || user != "anna" || password != "pw" ||
		got.Header.Get("Content-Type") != "application/json" {
		t.Errorf("%s %v", got.URL.EscapedPath(), got.Header)
	}

	c = serve(t, func(_ http.ResponseWriter, r *http.Request) { got = r }, func(c *client.Config) { c.AppKey = "tok" })
	if err := c.Call(t.Context(), show("x"), nil); err != nil || got.Header.Get("X-ComodIT-AppKey") != "tok" ||
		got.Header.Get("Authorization") != "" {
		t.Errorf("with a key: %v, %v", got.Header, err)
	}
}

func TestServerErrors(t *testing.T) {
	for _, c := range []struct {
		status  int
		body    string
		code    model.Code
		message string
	}{
		{409, `{"error":["a","b"],"code":"conflict"}`, model.Conflict, "a; b"},
		{404, `{"error":["gone"]}`, model.NotFound, "gone"},
		{504, `{"error":["who knows"],"code":"unknown"}`, model.Unknown, "who knows"},
		{503, `<html>No server`, model.Unavailable, "the nodes are down or have no leader"},
		{502, `<html>Bad Gateway`, model.Unknown, "502 Bad Gateway: a load balancer got no response from its node"},
		{504, `<html>Gateway Time-out`, model.Unknown, "a change may have been made"},
		{404, `<html>Not Found`, model.NotFound, "404 Not Found: is it the root of a Muster API? It ends in /api"},
		{302, ``, model.Internal, "302 Found"},
		{400, `{}`, model.Invalid, "400"},
	} {
		cl := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(c.status)
			_, _ = w.Write([]byte(c.body))
		})

		err := cl.Call(t.Context(), show("x"), nil)
		var e *model.Error
		if !errors.As(err, &e) || e.Code != c.code || !strings.Contains(e.Error(), c.message) {
			t.Errorf("%d %s: %v, want code %s", c.status, c.body, err, c.code)
		}

		if strings.Contains(err.Error(), "pw") {
			t.Errorf("the error contains the password: %v", err)
		}
	}
}

func TestUnreachable(t *testing.T) {
	s := httptest.NewServer(http.NotFoundHandler())
	s.Close()
	c, err := client.New(client.Config{URL: s.URL + "/api"})
	if err != nil {
		t.Fatal(err)
	}

	if err := c.Call(t.Context(), show("x"), nil); !client.IsUnreachable(err) {
		t.Errorf("nothing listens: %v", err)
	}

	secure := httptest.NewTLSServer(http.NotFoundHandler())
	plain := httptest.NewServer(http.NotFoundHandler())
	defer secure.Close()
	defer plain.Close()

	late := secure.Client() // trusts the certificate, but has a wrong clock
	late.Transport.(*http.Transport).TLSClientConfig.Time = func() time.Time { return time.Now().AddDate(200, 0, 0) }
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	for hint, cfg := range map[string]client.Config{
		"nothing listens there":           {URL: s.URL},
		"SSL_CERT_FILE=":                  {URL: secure.URL},
		"begin the address with https://": {URL: strings.Replace(secure.URL, "https:", "http:", 1)},
		"begin the address with http://":  {URL: strings.Replace(plain.URL, "http:", "https:", 1)},
		"look at this machine's clock":    {URL: secure.URL, HTTP: late},
	} {
		c, err := client.New(cfg)
		if err != nil {
			t.Fatal(err)
		}

		if err := c.Call(t.Context(), show("x"), nil); !client.IsUnreachable(err) || !strings.Contains(err.Error(), hint) {
			t.Errorf("want %q: %v", hint, err)
		}
	}

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := c.Call(ctx, show("x"), nil); client.IsUnreachable(err) || !errors.Is(err, context.Canceled) {
		t.Errorf("given up: %v", err)
	}
}

func TestWrongUseIsRefusedBeforeSending(t *testing.T) {
	c := serve(t, func(_ http.ResponseWriter, r *http.Request) { t.Errorf("sent %s %s", r.Method, r.URL) })
	for _, op := range []client.Op{
		{Name: "organizations.shw"}, {Name: "organizations.show"}, show(""),
		{Name: "settings.list", Params: map[string]string{"org": "x"}},
		{Name: "hosts.show", Params: map[string]string{"org": "o", "env": "", "host": "h"}},
	} {
		if err := c.Call(t.Context(), op, nil); model.CodeOf(err) != model.Invalid {
			t.Errorf("%+v: %v", op, err)
		}
	}

	for _, url := range []string{"", "localhost:8000", "ftp://x/api", "http://", "http://u:p@x/api", ":"} {
		if _, err := client.New(client.Config{URL: url}); model.CodeOf(err) != model.Invalid {
			t.Errorf("address %q: %v", url, err)
		}
	}

	if _, err := client.New(client.Config{URL: "http://x/api", User: "a:b"}); model.CodeOf(err) != model.Invalid {
		t.Errorf("a colon in the user: %v", err)
	}
}

func TestListMethodsFollowCursorsUnlessLimited(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		pages := map[string]string{"": `{"items":[{"id":"a"}],"cursor":"next"}`, "next": `{"items":[{"id":"b"}]}`}
		_, _ = w.Write([]byte(pages[r.URL.Query().Get("cursor")]))
	}))
	defer server.Close()

	c, err := client.New(client.Config{URL: server.URL + "/api"})
	if err != nil {
		t.Fatal(err)
	}

	if all, err := c.ListRollouts(t.Context(), "acme"); err != nil || len(all) != 2 || all[1].ID != "b" {
		t.Errorf("all pages: %+v, %v", all, err)
	}

	if first, err := c.ListRollouts(t.Context(), "acme", client.WithLimit(1)); err != nil || len(first) != 1 {
		t.Errorf("with a limit: %+v, %v", first, err)
	}
}
