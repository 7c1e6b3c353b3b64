//go:build lab

package api_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/lab/production"
)

// balancer is the shipped HAProxy configuration, in front of whichever site it was last given.
type balancer struct {
	*production.Balancer
	handler atomic.Pointer[http.Handler]
}

func startBalancer(t *testing.T) *balancer {
	b := &balancer{Balancer: production.StartBalancer(t, production.HAProxy)}
	for i := range b.NodeHosts {
		b.Serve(t, i, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if strings.HasPrefix(r.URL.Path, "/api") {
				(*b.handler.Load()).ServeHTTP(w, r)
			}
		}))
	}

	poll.Until(t, "the load balancer to find a node", func() bool {
		response, err := b.HTTP.Get(b.URL + "/readyz")
		return err == nil && response.Body.Close() == nil && response.StatusCode == http.StatusOK
	})

	return b
}

// trust lists the load balancer in a site's trusted proxies.
func (b *balancer) trust(c *api.Config) {
	c.Login.Proxies = auth.Proxies{netip.MustParsePrefix(b.Host.Address + "/32")}
}

// serve makes a site send its requests through the load balancer from now on.
func (b *balancer) serve(s *site) {
	b.handler.Store(&s.server.Config.Handler)
	s.url = b.URL + "/api"
	s.transport = b.HTTP.Transport
}

// outline returns the parts of a response that are equal in two sites with the same history.
func outline(a answer) string {
	fields := slices.DeleteFunc(slices.Sorted(maps.Keys(a.header)), func(name string) bool {
		return slices.Contains([]string{"Server", "Connection", "Content-Length"}, name) // these belong to the connection
	})

	var problem spec.Problem
	if a.status >= http.StatusBadRequest {
		_ = json.Unmarshal([]byte(a.body), &problem) // a proxy's error page has no code
	}

	return fmt.Sprintf("status %d, code %q, type %q, fields %v, has a body: %t",
		a.status, problem.Code, a.header.Get("Content-Type"), fields, a.body != "")
}

// The requests are well formed, and carry no idempotency key, as with ComodIT's client. Some are refused on both paths,
// because of the state of their object. The routes that need a cluster are tested in test/lab/production.
func TestEveryRouteAnswersThroughHAProxyAsItDoesDirectly(t *testing.T) {
	t.Parallel()
	b := startBalancer(t)
	var compared, succeeded int
	compare := func(t *testing.T, r spec.Route, direct, proxied answer) {
		if outline(direct) != outline(proxied) {
			t.Errorf("%s %s\ndirectly: %s\nproxied:  %s\n%s", r.Method, r.Pattern, outline(direct), outline(proxied), proxied.body)
		}

		compared++
		if proxied.status < http.StatusBadRequest {
			succeeded++
		}
	}

	// A write may delete what the next one needs, so each is sent to two new sites.
	_, writes := siteForEveryWrite(t)
	for i, r := range writes {
		t.Run(r.Name, func(t *testing.T) {
			direct, directRoutes := siteForEveryWrite(t, b.trust)
			proxied, proxiedRoutes := siteForEveryWrite(t, b.trust)
			b.serve(proxied)
			compare(t, r, direct.tryWith(directRoutes[i], ""), proxied.tryWith(proxiedRoutes[i], ""))
		})
	}

	w := newTwoOrganizations(t)
	direct := *w.site
	b.serve(w.site)
	for _, r := range spec.Routes() {
		if slices.ContainsFunc(writes, func(write spec.Route) bool { return write.Name == r.Name && write.Level == r.Level }) {
			continue
		}

		path := w.pathOf(r)
		compare(t, r, direct.raw(r.Method, path, tried[r.Name]), w.raw(r.Method, path, tried[r.Name]))
	}

	t.Logf("%d of %d routes were compared, and %d succeeded", compared, len(spec.Routes()), succeeded)
	if compared != len(spec.Routes()) || succeeded < compared*2/3 {
		t.Error("too few routes were compared with a successful request")
	}
}
