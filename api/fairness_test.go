package api_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/poll"
)

// limited returns the same site as seen through another node with other limits.
func (s *site) limited(change func(l *limits.Limits)) *site {
	s.t.Helper()
	l := limits.Default()
	change(&l)
	a, err := api.New(api.Config{
		Store:       s.db,
		Hasher:      cheapHasher(),
		Log:         newLog(),
		EnrollToken: enrollToken,
		Hooks:       hangingHooks{},
		Limits:      l,
	})
	if err != nil {
		s.t.Fatal(err)
	}

	server := httptest.NewServer(a.Handler())
	s.t.Cleanup(server.Close)
	other := *s
	other.url = server.URL + "/api"
	other.server = server
	return other.remembered()
}

// hangingHooks runs webhooks until the caller gives up.
type hangingHooks struct{}

func (hangingHooks) Check(*model.Webhook) error { return nil }

func (hangingHooks) Run(
	ctx context.Context, _ *model.Webhook, _ string,
) (model.WebhookResult, []model.DeliveryRecord, error) {
	<-ctx.Done()
	return model.WebhookResult{}, nil, ctx.Err()
}

// busy checks the response to a request for which there is no slot.
func busy(t *testing.T, name string, a answer) {
	t.Helper()
	if a.status != http.StatusTooManyRequests || a.header.Get("Retry-After") == "" ||
		!strings.Contains(a.body, "try again") {
		t.Errorf("%s: %d %s, Retry-After %q", name, a.status, a.body, a.header.Get("Retry-After"))
	}
}

const webHost = "/organizations/acme/environments/Dev/hosts/web1"

// TestExpensiveRequestsNeedASlot sends requests to a node that lets none compute anything expensive, and checks that
// others succeed.
func TestExpensiveRequestsNeedASlot(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.call(s.admin,
		client.Op{Name: "host.applications.create", Params: host(), Body: map[string]any{"application": "web"}}, nil)
	s.call(s.admin, client.Op{
		Name:   "settings.create",
		Level:  "organization",
		Params: map[string]string{"org": "acme"},
		Body:   map[string]any{"key": "port", "value": "81"},
	}, nil)

	full := s.limited(func(l *limits.Limits) {
		l.Renderings = 0
		l.RequestsWaiting = 0
	})

	for name, c := range map[string]struct{ method, path, body string }{
		"a preview":                   {"POST", webHost + "/_preview", `{"template": "x"}`},
		"a rendered file":             {"GET", webHost + "/applications/web/files/site.conf", ""},
		"an explanation":              {"GET", webHost + "/settings/port/explain", ""},
		"the impact of a setting":     {"GET", "/organizations/acme/settings/port/impact", ""},
		"the tree of settings":        {"GET", "/organizations/acme/tree/settings/", ""},
		"a dry run":                   {"PUT", "/organizations/acme?dry_run=true", `{"description": "x"}`},
		"a change that renders files": {"PUT", "/organizations/acme/settings/port", `{"value": "82"}`},
		"a check of an uploaded template": {
			"PUT",
			"/organizations/acme/applications/web/files/site.conf",
			`{"template": {"delimiter": {"start": "<<", "end": ">>"}}}`,
		},
	} {
		busy(t, name, full.raw(c.method, c.path, c.body))
	}

	for _, path := range []string{"/organizations/", webHost, "/organizations/acme/settings/"} {
		if a := full.raw("GET", path, ""); a.status != http.StatusOK {
			t.Errorf("GET %s: %d %s", path, a.status, a.body)
		}
	}

	if a := full.raw("PUT", "/organizations/acme", `{"description": "x"}`); a.status != http.StatusOK {
		t.Errorf("a change that renders nothing: %d %s", a.status, a.body)
	}
}

// TestRequestsOfOneCallerAreBounded holds as many requests as a caller may, and checks that the next is refused and
// that others are served.
func TestRequestsOfOneCallerAreBounded(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	s.user("other", "readonly", "acme")
	s.call(s.admin, client.Op{
		Name:   "webhooks.create",
		Params: map[string]string{"org": "acme"},
		Body:   map[string]any{"name": "slow", "serverName": "example.org"},
	}, nil)

	few := s.limited(func(l *limits.Limits) {
		l.Requests = 20
		l.Watches = 1
		l.WebhookRuns = 2
	})

	held := func(method, path string, headers ...string) {
		t.Helper()
		ctx, cancel := context.WithCancel(t.Context())
		t.Cleanup(cancel)
		req, err := http.NewRequestWithContext(ctx, method, few.url+path, nil)
		if err != nil {
			t.Fatal(err)
		}

		req.SetBasicAuth("admin", adminPassword)
		for i := 0; i < len(headers); i += 2 {
			req.Header.Set(headers[i], headers[i+1])
		}

		done := make(chan struct{})
		t.Cleanup(func() { <-done })
		t.Cleanup(cancel)
		go func() {
			defer close(done)
			for ctx.Err() == nil { // until waits with requests that may come first
				if resp, err := http.DefaultClient.Do(req); err == nil {
					_, _ = io.Copy(io.Discard, resp.Body)
					_ = resp.Body.Close()
				}
			}
		}()
	}

	until := func(name string, ask func() answer) {
		t.Helper()
		var a answer
		poll.Until(t, name+" to be refused", func() bool {
			a = ask()
			return a.status == http.StatusTooManyRequests
		})

		busy(t, name, a)
	}

	held("GET", "/organizations/acme/events/", "Accept", "text/event-stream")
	until("another event stream", func() answer { return few.raw("GET", "/organizations/acme/events/?wait=1ms", "") })
	held("PUT", "/organizations/acme/webhooks/slow/_run")
	held("PUT", "/organizations/acme/webhooks/slow/_run")
	until("another run of a webhook", func() answer {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		req, _ := http.NewRequestWithContext(ctx, http.MethodPut, few.url+"/organizations/acme/webhooks/slow/_run", nil)
		req.SetBasicAuth("admin", adminPassword)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return answer{}
		}

		defer resp.Body.Close() //nolint:errcheck // read only
		b, _ := io.ReadAll(resp.Body)
		return answer{resp.StatusCode, resp.Header, string(b)}
	})

	for range 20 {
		held("PUT", "/organizations/acme/webhooks/slow/_run")
	}

	if err := few.as("other", "other-password").Call(t.Context(),
		client.Op{Name: "organizations.show", Params: map[string]string{"org": "acme"}}, nil); err != nil {
		t.Errorf("another caller: %v", err)
	}
}

// TestWrongPasswordsAtOnceAreRefused checks the responses to many guesses at the same time, and that somebody who
// logged in before can still log in.
func TestWrongPasswordsAtOnceAreRefused(t *testing.T) {
	t.Parallel()
	s := newSite(t, atFullCost).remembered()
	answers := make(chan answer, 100)
	for i := range 100 {
		go func() {
			req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, s.url+"/organizations/", nil)
			req.SetBasicAuth("anna", "guess"+strings.Repeat("x", i))
			resp, err := http.DefaultClient.Do(req)
			if err != nil {
				answers <- answer{}
				return
			}

			defer resp.Body.Close() //nolint:errcheck // read only
			b, _ := io.ReadAll(resp.Body)
			answers <- answer{resp.StatusCode, resp.Header, string(b)}
		}()
	}

	tried := 0
	for range 100 {
		switch a := <-answers; a.status {
		case http.StatusUnauthorized:
			tried++
		default:
			busy(t, "a guess", a)
		}
	}

	if tried > 12 {
		t.Errorf("%d of 100 guesses were tried", tried)
	}

	if a := s.raw("GET", "/organizations/", ""); a.status != http.StatusOK {
		t.Errorf("the administrator: %d %s", a.status, a.body)
	}
}

func TestWritesOfAnAccountOutsideOfOrganizationsHaveARate(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.user("eve", "", "")
	s.user("ann", "", "")
	few := s.limited(func(l *limits.Limits) { l.AccountWrites = 0.0125 }) // one, and the next after 80 s
	as := func(name string) []string { return []string{"Authorization", basicAuth(name, name+"-password")} }
	for _, path := range []string{"/account/_signin_code", "/account/sessions/"} {
		for _, name := range []string{"eve", "ann"} {
			if a := few.raw("POST", path, "{}", as(name)...); a.status > 299 {
				t.Errorf("%s as %s: %d %s", path, name, a.status, a.body)
			}
		}

		busy(t, path, few.raw("POST", path, "{}", as("eve")...))
	}
}

func TestErrorsAreDelayedForACallerWhoCausesMany(t *testing.T) {
	t.Parallel()
	few := newSite(t).limited(func(l *limits.Limits) { l.ErrorsPerSecond = 0.5 })
	poll.Until(t, "a delayed error", func() bool {
		start := time.Now()
		return few.raw("GET", "/organizations/none", "").status == http.StatusNotFound && time.Since(start) >= time.Second
	})
}

func TestWriteIsRefusedIfItGetsNoSlot(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	full := s.limited(func(l *limits.Limits) { l.Writes = 0 })
	busy(t, "a change", full.raw("PUT", "/organizations/acme", `{"description": "refused"}`))
	if a := full.raw("GET", "/organizations/acme", ""); a.status != http.StatusOK || strings.Contains(a.body, "refused") {
		t.Errorf("a read after the refusal: %d %s", a.status, a.body)
	}
}

func TestStoredRequestStaysPendingWhileTheLeaderIsBusy(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	request := requests + s.seedRequest()
	due := s.db.Now().Add(24*time.Hour + time.Minute)
	s.db.SetClock(func() time.Time { return due })

	step := func(l limits.Limits) {
		leader, err := api.New(api.Config{Store: s.db, Log: newLog(), Limits: l})
		if err != nil {
			t.Fatal(err)
		}

		slow := &limits.Background{}
		_, _ = leader.StepStoredRequests(t.Context(), state.NewWatchSet(), slow) // the request's state shows the outcome
		slow.Wait()
	}

	full := limits.Default()
	full.Writes = 0
	step(full)
	step(limits.Default())
	if a := s.raw("GET", request, ""); !strings.Contains(a.body, `"state":"done"`) {
		t.Errorf("the request has not run: %s", a.body)
	}
}
