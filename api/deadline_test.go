package api_test

import (
	"context"
	"fmt"
	"net/http/httptest"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/internal/limits"
)

// seedSlowLists adds 400 environments, each of which makes a list read 4,000 schemas.
func (s *site) seedSlowLists() *site {
	for i := range 400 {
		body := fmt.Sprintf(`{"name": "E%d", "settings": [{"key": "k", "value": 1}]}`, i)
		s.serveDirectly(exchange{"POST", inAcme + "/environments/", body, 0, ""})
	}

	parameters := jsonItems(200, `{"name": "p#", "key": "p#", "schema": {"items": {"items": {"secret": true}}}}`)
	for i := range 20 {
		body := fmt.Sprintf(`{"name": "a%d", "parameters": [%s]}`, i, parameters)
		s.play([]exchange{{"POST", inAcme + "/applications/", body, 201, ""}})
	}

	return s
}

const timeLimit = "limit of 1 seconds: split it"

// shortenTimeout allows one second for each later call of serveDirectly. On a busy machine, the setup needs more.
func (s *site) shortenTimeout() { s.replaceAPI(time.Second) }

// replaceAPI makes serveDirectly use a new server, on which no request has to wait because of earlier computations.
func (s *site) replaceAPI(timeout time.Duration) {
	var err error
	s.api, err = api.New(api.Config{
		Store: s.db, Hasher: cheapHasher(), Log: newLog(), Limits: limits.Default(), Timeout: timeout,
	})
	if err != nil {
		s.t.Fatal(err)
	}
}

func TestListEndsWithItsRequest(t *testing.T) {
	s := newSite(t).seed().seedSlowLists()
	s.shortenTimeout()
	for _, path := range []string{"/environments/", "/tree/settings/"} {
		ctx, leave := context.WithCancel(t.Context())
		time.AfterFunc(100*time.Millisecond, leave)
		r := httptest.NewRequestWithContext(ctx, "GET", "/api"+inAcme+path, nil)
		r.SetBasicAuth("admin", adminPassword)
		response := httptest.NewRecorder()
		start := time.Now()
		s.api.Handler().ServeHTTP(response, r)
		if response.Code != 503 || strings.Contains(response.Body.String(), timeLimit) {
			t.Errorf("%s after %s: %d %.100s", path, time.Since(start), response.Code, response.Body)
		}
	}

	s.expectWithinMemory("GET", inAcme+"/environments/", "", 503, timeLimit)
}

func TestWriteThatComputesUntilItsDeadlineNamesTheLimit(t *testing.T) {
	s := newSite(t).seed()
	for i := range 40 {
		host := fmt.Sprint("h", i)
		s.enrolledHost("acme", "Dev", host)
		path := inAcme + "/environments/Dev/hosts/" + host + "/applications/"
		s.play([]exchange{{"POST", path, `{"application": "web"}`, 201, ""}})
	}

	s.shortenTimeout()
	body, _ := form("file", "${_host.name}<#list 1..2000000000 as x>${(x * x)?c[0..<0]}</#list>")
	a := s.serveDirectly(exchange{"POST", inAcme + "/applications/web/files/site.conf/content", body, 0, ""})
	if !strings.Contains(a.Body.String(), timeLimit) {
		t.Errorf("%d %.200s", a.Code, a.Body)
	}
}

func TestRequestStopsReadingWhenItsClientLeaves(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	roles := jsonItems(40, `{"type": "role", "name": "r#", "document": {"q": "env:Dev"}}`)
	s.play([]exchange{{"POST", siteApply, siteDeclaring(roles), 200, ""}})
	for i := range 40 {
		s.enrolledHost("acme", "Dev", fmt.Sprint("h", i))
		s.play([]exchange{{"POST", inAcme + "/applications/", fmt.Sprintf(`{"name": "a%d"}`, i), 201, ""}})
	}

	// All requests share the index of hosts, so a refresh of it is always completed.
	s.play([]exchange{{"POST", inAcme + "/roles/?dry_run=true", `{"name": "new", "q": "env:Dev"}`, 200, ""}})

	const leaveAt = 60 // reads, which is more than the authorization needs
	for _, request := range [][3]string{
		{"GET", "/revisions/", ""},
		{"POST", "/roles/", `{"name": "new", "q": "env:Dev"}`},
		{"POST", "/roles/?dry_run=true", `{"name": "new", "q": "env:Dev"}`},
		{"POST", "/_compare", siteDeclaring(roles)},
	} {
		ctx, leave := context.WithCancel(t.Context())
		var reads atomic.Int64
		s.db.Store().OnRead(func(string, string, int) {
			if reads.Add(1) == leaveAt {
				leave()
			}
		})

		r := httptest.NewRequestWithContext(ctx, request[0], "/api"+inAcme+request[1], strings.NewReader(request[2]))
		r.SetBasicAuth("admin", adminPassword)
		r.Header.Set("Content-Type", "application/json")
		response := httptest.NewRecorder()
		s.api.Handler().ServeHTTP(response, r)
		if late := reads.Load() - leaveAt; response.Code < 503 || late > 10 {
			t.Errorf("%s: %d reads after the client has left: %d %.100s", request[1], late, response.Code, response.Body)
		}
	}
}

func TestDryRunContinuesAfterASlowPlanID(t *testing.T) {
	t.Parallel()
	s := newSite(t).seed()
	var wasSlow atomic.Bool
	s.db.Store().OnRead(func(string, string, int) {
		if !wasSlow.Load() && strings.Contains(string(debug.Stack()), "dryRunPlanID") {
			wasSlow.Store(true)
			time.Sleep(time.Second) // a slow read, after which the request gets a new deadline
		}
	})

	s.play([]exchange{{"POST", web1 + "/applications/?dry_run=true", `{"application": "web"}`, 200, "site.conf"}})
	if !wasSlow.Load() {
		t.Error("the plan's ID has read nothing")
	}
}
