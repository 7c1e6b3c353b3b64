package agent

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/agent/agenttest"
	"github.com/muster-hq/muster/dispatch/bus"
	"github.com/muster-hq/muster/dispatch/hub"
	"github.com/muster-hq/muster/internal/poll"
)

// startProxy returns the address of an HTTP proxy for u:s3cret, which alone knows the name bus.invalid.
func startProxy(t *testing.T, busURL string) string {
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Proxy-Authorization") != "Basic dTpzM2NyZXQ=" {
			w.WriteHeader(http.StatusProxyAuthRequired)
			return
		}

		if r.Host != "bus.invalid:5671" {
			w.WriteHeader(http.StatusForbidden)
			return
		}

		to, err := net.Dial("tcp", strings.TrimPrefix(busURL, "amqps://"))
		if err != nil {
			return
		}

		from, _, _ := w.(http.Hijacker).Hijack()
		defer from.Close()

		fmt.Fprint(from, "HTTP/1.1 200 OK\r\n\r\n")
		go func() {
			_, _ = io.Copy(to, from)
			to.Close()
		}()

		_, _ = io.Copy(from, to)
	}))

	t.Cleanup(s.Close)
	return s.Listener.Addr().String()
}

// faultyPolicy lets a hub forget its users, or their permissions.
type faultyPolicy struct {
	hub.Authenticator
	unknown, noRights atomic.Bool
}

func (p *faultyPolicy) Authenticate(ctx context.Context, user, password string) (bus.Identity, error) {
	id, err := p.Authenticator.Authenticate(ctx, user, password)
	if p.unknown.Load() {
		err = bus.ErrLogin
	}

	if p.noRights.Load() {
		id.Role = ""
	}

	return id, err
}

func (*faultyPolicy) Deleted(context.Context, bus.Identity) bool { return false }

// enrollForDiagnosis enrolls a machine and returns the options that test it.
func enrollForDiagnosis(t *testing.T, o *agenttest.Orchestrator, url, proxy string) (*State, DiagnoseOptions) {
	t.Helper()
	s, err := OpenState(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}

	t.Cleanup(func() { s.Close() })
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	e := EnrollOptions{Log: slog.New(slog.DiscardHandler), URLs: []string{url}, Proxy: proxy, Token: o.Token, Name: "web1"}
	if err := Enroll(ctx, s, e); err != nil {
		t.Fatal(err)
	}

	return s, DiagnoseOptions{EnrollOptions: e, State: s.Dir, Identity: s.Identity, Timeout: time.Minute, Now: time.Now}
}

// firstFailure returns the failed check, or a zero one if the last check has passed.
func firstFailure(t *testing.T, o DiagnoseOptions) bus.Check {
	t.Helper()
	checks, err := Diagnose(t.Context(), o)
	if strings.Contains(fmt.Sprint(checks, err), "s3cret") {
		t.Errorf("the proxy's password is shown: %v, %v", checks, err)
	}

	if err != nil {
		return bus.Check{Name: "error", Detail: err.Error()}
	}

	if checks[len(checks)-1].Result == bus.CheckOK {
		return bus.Check{}
	}

	return checks[slices.IndexFunc(checks, func(c bus.Check) bool { return c.Result == bus.CheckFailed })]
}

func clockAhead(d time.Duration) func() time.Time {
	return func() time.Time { return time.Now().Add(d) }
}

func TestDiagnosisNamesTheStageThatFails(t *testing.T) {
	type setup struct {
		DiagnoseOptions
		t      *testing.T
		o      *agenttest.Orchestrator
		policy faultyPolicy
		proxy  string
	}

	for name, c := range map[string]struct {
		cause       func(s *setup)
		stage, text string
	}{
		"enrolled":         {func(*setup) {}, "", ""},
		"not enrolled":     {func(s *setup) { s.Identity = nil }, "", ""},
		"unknown name":     {func(s *setup) { s.URLs[0] = "amqps://no..name" }, "name", "resolv.conf"},
		"closed port":      {func(s *setup) { s.URLs[0] = "amqps://127.0.0.1:1" }, "TCP", "the bus runs"},
		"no route":         {func(s *setup) { s.URLs[0] = "amqps://224.0.0.1" }, "TCP", "firewalls"},
		"proxy is down":    {func(s *setup) { s.Proxy = "http://u:s3cret@127.0.0.1:1" }, "TCP", "the proxy runs"},
		"proxy password":   {func(s *setup) { s.Proxy = "http://x:s3cret@" + s.proxy }, "proxy", "USER:PASSWORD"},
		"proxy forbids":    {func(s *setup) { s.Proxy = "http://u:s3cret@" + s.proxy }, "proxy", "allows CONNECT"},
		"proxy misspelled": {func(s *setup) { s.Proxy = "http://u:a@s3cret/x@" + s.proxy }, "error", "percent-encoded"},
		"HTTPS_PROXY": {func(s *setup) {
			s.t.Setenv("HTTPS_PROXY", "http://u:s3cret@"+s.proxy)
			s.t.Setenv("NO_PROXY", "other.invalid")
			s.URLs[0] = "amqps://bus.invalid"
			s.Proxy = ""
		}, "", ""},
		"port without TLS": {func(s *setup) { s.URLs[0] = "amqps://" + s.proxy }, "TLS", "TLS port"},
		"other cluster":    {func(s *setup) { s.URLs[0] = agenttest.Start(s.t).URL }, "TLS", "cluster that made the token"},
		"no token": {func(s *setup) {
			s.Identity = nil
			s.Token.ID = ""
		}, "TLS", "--token-file"},
		"clock by years": {func(s *setup) { s.Now = clockAhead(-20_000 * time.Hour) }, "TLS", "timedatectl"},
		"clock by hours": {func(s *setup) { s.Now = clockAhead(450 * time.Minute) }, "login", "the clocks differ by 7h"},
		"wrong scheme": {func(s *setup) {
			s.URLs[0] = strings.Replace(s.o.URL, "amqps", "amqp", 1)
		}, "login", "5671 with amqps://"},
		"deleted token": {func(s *setup) {
			s.Identity = nil
			s.Token.ID = "other"
		}, "login", "muster token create"},
		"deleted agent":  {func(s *setup) { s.policy.unknown.Store(true) }, "login", `muster agent reenroll "web1"`},
		"no permissions": {func(s *setup) { s.policy.noRights.Store(true) }, "permission", "denies the agent permission"},
		"deleted organization": {func(s *setup) {
			s.policy.unknown.Store(true)
			s.Token.OrgID = "other"
		}, "login", "identity.json, and paste"},
		"cannot decrypt": {func(s *setup) {
			s.Timeout = 3 * time.Second
			if err := (sealingKeys{}).next(1).write(s.State); err != nil {
				s.t.Fatal(err)
			}
		}, "permission", "no readable response"},
		"used token": {func(s *setup) {
			s.Identity = nil
			s.o.RefuseEnrollments("used up")
		}, "permission", "used up"},
	} {
		t.Run(name, func(t *testing.T) {
			s := &setup{t: t}
			s.o = agenttest.Start(t, func(c *hub.Config) {
				s.policy.Authenticator = c.Auth
				c.Auth = &s.policy
			})

			s.proxy = startProxy(t, s.o.URL)
			_, s.DiagnoseOptions = enrollForDiagnosis(t, s.o, s.o.URL, bus.ProxyNone)
			c.cause(s)
			if got := firstFailure(t, s.DiagnoseOptions); got.Name != c.stage ||
				!strings.Contains(got.Detail+got.Advice, c.text) {
				t.Errorf("got %+v, want stage %q with %q", got, c.stage, c.text)
			}

			if n := len(s.o.Presence()); n > 0 {
				t.Errorf("%d heartbeats were sent, which count as a copy of the agent", n)
			}
		})
	}
}

// The bus remembers the highest login counter, which follows the clock.
func TestAgentBehindProxyConnectsAfterDiagnosisWithFastClock(t *testing.T) {
	t.Parallel()
	o := agenttest.Start(t)
	s, d := enrollForDiagnosis(t, o, "amqps://bus.invalid", "http://u:s3cret@"+startProxy(t, o.URL))
	d.Now = clockAhead(2 * time.Hour)
	if got := firstFailure(t, d); got.Name != "" {
		t.Fatal(got)
	}

	a, err := Open(Options{State: s.Dir, Identity: *s.Identity, Key: s.Key, Proxy: d.Proxy})
	if err != nil {
		t.Fatal(err)
	}

	done := make(chan error)
	go func() { done <- a.Connect(t.Context(), s.Dir, d.URLs) }()
	t.Cleanup(func() {
		<-done
		a.Close()
	})

	poll.Until(t, "a heartbeat", func() bool { return len(o.Presence()) > 0 })
	d.Now = time.Now
	for range 2 {
		if got := firstFailure(t, d); got.Name != "" {
			t.Error(got)
		}
	}
}

func TestDiagnosisLeavesOrdersInTheQueue(t *testing.T) {
	t.Parallel()
	o := agenttest.Start(t)
	s, d := enrollForDiagnosis(t, o, o.URL, bus.ProxyNone)
	order := o.Order(s.Identity.Agent, 1, apply("files", "/a", "1"))
	o.Send(order)
	if got := firstFailure(t, d); got.Name != "" {
		t.Fatal(got)
	}

	a, err := Open(Options{State: s.Dir, Identity: *s.Identity, Key: s.Key})
	if err != nil {
		t.Fatal(err)
	}

	done := make(chan error)
	go func() { done <- a.Serve(t.Context(), s.Dir, d.URLs) }()
	t.Cleanup(func() {
		<-done
		a.Close()
	})

	poll.Until(t, "the result of the order", func() bool { return o.Completed(order) })
}
