package e2e

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/api"
	"github.com/muster-hq/muster/api/auth"
	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// apiCluster is a cluster in this process whose nodes serve the REST API and can be killed.
type apiCluster struct {
	t     *testing.T
	nodes *clustertest.Cluster
	urls  []string                       // of the nodes' APIs
	api   []atomic.Pointer[http.Handler] // nil while the node is killed
}

const apiClusterPassword = "correct horse"

func newAPICluster(t *testing.T, n int, more ...clustertest.Option) *apiCluster {
	t.Helper()
	r := &apiCluster{t: t, api: make([]atomic.Pointer[http.Handler], n)}
	tables := clustertest.WithConfig(func(_ int, c *cluster.Config) { c.Tables = orchestrate.Tables() })
	r.nodes = clustertest.New(t, n, append([]clustertest.Option{tables}, more...)...)
	for i := range n {
		server := httptest.NewUnstartedServer(nil)
		server.Config = api.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
			if h := r.api[i].Load(); h != nil {
				(*h).ServeHTTP(w, q)
				return
			}

			panic(http.ErrAbortHandler) // as if the process had ended
		}), discard())

		server.Start()
		t.Cleanup(server.CloseClientConnections)
		r.urls = append(r.urls, server.URL)
		r.serve(i)
	}

	hash := auth.HashPassword(apiClusterPassword)
	err := r.nodes.Leader().Update(t.Context(), func(tx *state.Tx) error {
		if err := state.RaiseSchema(tx, state.Schema); err != nil {
			return err
		}

		_, err := account.FirstStart(tx, "admin", hash)
		return err
	})
	if err != nil {
		t.Fatalf("first start: %v", err)
	}

	return r
}

// serve starts the API of a running node.
func (r *apiCluster) serve(i int) {
	r.t.Helper()
	n := r.nodes.Node(i)
	a, err := api.New(api.Config{Store: n, Log: discard(), Age: n.Age})
	if err != nil {
		r.t.Fatal(err)
	}

	h := a.Handler()
	r.api[i].Store(&h)
}

// kill kills a node and breaks its connections.
func (r *apiCluster) kill(i int) {
	r.api[i].Store(nil)
	r.nodes.Kill(i)
}

// restart restarts a killed node.
func (r *apiCluster) restart(i int) {
	r.nodes.Restart(i)
	r.serve(i)
}

// client returns a client of one node, or of a load balancer if i is -1.
func (r *apiCluster) client(i int, change ...func(*client.Config)) *client.Client {
	r.t.Helper()
	at := ""
	if i >= 0 {
		at = r.urls[i]
	} else {
		at = r.balancer()
	}

	cfg := client.Config{URL: at + "/api", User: "admin", Password: apiClusterPassword, RetryFor: waitTimeout}
	for _, f := range change {
		f(&cfg)
	}

	c, err := client.New(cfg)
	if err != nil {
		r.t.Fatal(err)
	}

	return c
}

// balancer starts a load balancer that sends each request to the next node, and returns its URL.
func (r *apiCluster) balancer() string {
	var turn atomic.Int64
	b := httptest.NewServer(&httputil.ReverseProxy{
		Rewrite: func(p *httputil.ProxyRequest) {
			to, err := url.Parse(r.urls[int(turn.Add(1))%len(r.urls)])
			if err != nil {
				panic(err)
			}

			p.SetURL(to)
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) },
	})

	r.t.Cleanup(b.Close)
	return b.URL
}

func updateSetting(i int, value int) client.Op {
	return client.Op{
		Name:   "settings.update",
		Level:  "organization",
		Params: map[string]string{"org": "acme", "key": fmt.Sprint("k", i)},
		Body:   map[string]any{"value": value},
	}
}

// The leader is killed while clients write, and they repeat their writes with the same idempotency key. Each write must
// create one version.
func TestRepeatedWritesAreAppliedOnce(t *testing.T) {
	t.Parallel()
	r := newAPICluster(t, 3)
	ctx := t.Context()
	setup := r.client(0)
	if err := setup.Call(ctx, client.Op{Name: "organizations.create", Body: map[string]any{"name": "acme"}},
		nil); err != nil {
		t.Fatal(err)
	}

	const writers, kills = 4, 2
	wrote := make([]atomic.Int64, writers)
	done := make(chan error, writers)
	stop := make(chan struct{})
	for w := range writers {
		op := client.Op{
			Name:   "settings.create",
			Level:  "organization",
			Params: map[string]string{"org": "acme"},
			Body:   map[string]any{"key": fmt.Sprint("k", w), "value": 0},
		}

		if err := setup.Call(ctx, op, nil); err != nil {
			t.Fatal(err)
		}

		c := r.client(-1)
		go func() {
			for n := 1; ; n++ {
				select {
				case <-stop:
					done <- nil
					return
				default:
				}

				if err := c.Call(ctx, updateSetting(w, n), nil); err != nil {
					done <- fmt.Errorf("writer %d, write %d: %w", w, n, err)
					return
				}

				wrote[w].Store(int64(n))
			}
		}()
	}

	for range kills {
		before := wrote[0].Load()
		poll.Until(t, "writes before a kill", func() bool { return wrote[0].Load() > before+20 })
		i := r.nodes.LeaderIndex()
		r.kill(i)
		at := wrote[0].Load()
		poll.Until(t, "writes without the old leader", func() bool { return wrote[0].Load() > at+20 })
		r.restart(i)
	}

	close(stop)
	for range writers {
		if err := <-done; err != nil {
			t.Error(err)
		}
	}

	view, err := r.nodes.Leader().View(ctx)
	if err != nil {
		t.Fatal(err)
	}

	org, err := lookup.OrganizationByName(view, "acme")
	if err != nil {
		t.Fatal(err)
	}

	for w := range writers {
		s, err := lookup.GetSetting(view, lookup.OwnerOf(org), fmt.Sprint("k", w), lookup.Show{})
		n := int(wrote[w].Load())
		if err != nil || s.Version != n+1 || string(s.Value) != strconv.Itoa(n) {
			t.Errorf("writer %d: %d writes were acknowledged; the setting has version %d and value %s, %v",
				w, n, s.Version, s.Value, err)
		}
	}
}

// The node that a client reads events from is killed. Another node continues without a gap or a duplicate.
func TestEventsResumeOnAnotherNode(t *testing.T) {
	t.Parallel()
	r := newAPICluster(t, 3)
	ctx := t.Context()
	poll.Until(t, "a cluster that returns events", func() bool {
		_, err := r.client(0).ListSiteEvents(ctx, client.WithAfter("now"))
		return err == nil
	})

	w := r.client(0)
	list, err := r.client(1).ListSiteEvents(ctx, client.WithAfter("now"))
	if err != nil {
		t.Fatal(err)
	}

	if err := w.Call(ctx, client.Op{Name: "organizations.create", Body: map[string]any{"name": "acme"}}, nil); err != nil {
		t.Fatal(err)
	}

	var got []spec.Event
	cursor := list.Cursor
	for i := range 12 {
		if err := w.Call(ctx, client.Op{
			Name:   "environments.create",
			Params: map[string]string{"org": "acme"},
			Body:   map[string]any{"name": fmt.Sprint("e", i)},
		}, nil); err != nil {
			t.Fatal(err)
		}

		if i == 6 {
			r.kill(2)
		}

		from := 1 + i%2
		if i >= 6 {
			from = 1
		}

		l, err := r.client(from).ListSiteEvents(ctx, client.WithAfter(cursor), client.WithWait(time.Minute))
		if err != nil {
			t.Fatal(err)
		}

		got = append(got, l.Items...)
		cursor = l.Cursor
	}

	envs := 0
	seen := map[string]bool{}
	for _, e := range got {
		if e.Kind == "environment.created" {
			envs++
		}

		if seen[e.Cursor] {
			t.Errorf("duplicate: %+v", e)
		}

		seen[e.Cursor] = true
	}

	if envs != 12 {
		b, _ := json.Marshal(got)
		t.Errorf("%d environments were reported: %s", envs, b)
	}
}

// Without a leader, writes and linearizable reads fail after their timeout. Stale reads succeed.
func TestOnlyStaleReadsWithoutLeader(t *testing.T) {
	t.Parallel()
	r := newAPICluster(t, 3)
	ctx := t.Context()
	lone := r.nodes.FollowerIndex()
	n := r.nodes.Node(lone)
	a, err := api.New(api.Config{Store: n, Log: discard(), Age: n.Age, Timeout: time.Second})
	if err != nil {
		t.Fatal(err)
	}

	h := a.Handler()
	r.api[lone].Store(&h)
	once := func(c *client.Config) { c.RetryFor = 0 }
	poll.Until(t, "the administrator on the node", func() bool {
		return r.client(lone, once).Call(ctx, client.Op{Name: "organizations.list"}, nil) == nil
	})
	r.nodes.Isolate(lone)
	op := client.Op{Name: "organizations.create", Body: map[string]any{"name": "acme"}}
	for name, op := range map[string]client.Op{"write": op, "read": {Name: "organizations.list"}} {
		start := time.Now()
		err := r.client(lone, once).Call(ctx, op, nil)
		if code := model.CodeOf(err); code != model.Unavailable || time.Since(start) < 900*time.Millisecond {
			t.Errorf("a %s without a leader: %v after %s", name, err, time.Since(start))
		}
	}

	stale := client.Op{Name: "organizations.list", Query: url.Values{"consistency": {"stale"}}}
	if err := r.client(lone, once).Call(ctx, stale, nil); err != nil {
		t.Errorf("a stale read: %v", err)
	}

	if r.nodes.DroppedMessages() == 0 {
		t.Error("no message was dropped, so nothing was tested")
	}
}
