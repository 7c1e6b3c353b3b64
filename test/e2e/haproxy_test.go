//go:build lab

package e2e

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/test/site"
)

// Each of three nodes is restarted while clients write and read. No request may fail and no write may be lost. The same
// holds when the leader is killed, if HAProxy repeats requests with idempotency keys.
func TestRollingRestartBehindHAProxy(t *testing.T) {
	if testing.Short() {
		t.Skip("-short: restarts three processes under load")
	}

	all := threeProcesses(t, "--drain", "3s")
	password, err := readSecret(all[0].passwordFile())
	if err != nil {
		t.Fatal(err)
	}

	var wrote atomic.Int64
	again := func(p *process) {
		before := wrote.Load()
		p.run()
		poll.Until(t, "all to be healthy again", func() bool {
			_, _, code := clusterHealth(t, all)
			return code == exitDone && p.probe("/readyz") == 200 && wrote.Load() > before+20
		})
	}

	under := func(name, addr string, do func()) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		var wg sync.WaitGroup
		for i := range 4 {
			c, err := client.New(client.Config{URL: "http://" + addr + "/api", User: adminName, Password: password})
			if err != nil {
				t.Fatal(err)
			}

			wg.Go(func() {
				for k := 0; ctx.Err() == nil; k++ {
					name := fmt.Sprintf("%s-%d-%d", name, i, k)
					if err := c.Call(t.Context(), client.Op{Name: "organizations.create", Body: map[string]string{"name": name}},
						nil); err != nil {
						t.Errorf("writing %s: %v", name, err)
					} else {
						wrote.Add(1)
					}

					if err := c.Call(t.Context(), client.Op{Name: "organizations.show", Params: map[string]string{"org": name}},
						nil); err != nil {
						t.Errorf("reading %s: %v", name, err)
					}

					select { // leaves processor time to the nodes
					case <-time.After(20 * time.Millisecond):
					case <-ctx.Done():
					}
				}
			})
		}

		do()
		cancel()
		wg.Wait()
	}

	under("stopped", site.StartHAProxy(t, repository, false, all[0].http, all[1].http, all[2].http), func() {
		for _, p := range all {
			led := p.probe("/leaderz") == 200
			if err := p.end(syscall.SIGTERM); err != nil {
				t.Errorf("%s ended with %v", p.name, err)
			}

			if led && strings.Contains(p.log.String(), "not handed over") {
				t.Errorf("%s kept its leadership", p.name)
			}

			again(p)
		}
	})

	under("killed", site.StartHAProxy(t, repository, true, all[0].http, all[1].http, all[2].http), func() {
		before := wrote.Load()
		poll.Until(t, "writes through the second HAProxy", func() bool { return wrote.Load() > before+20 })
		i := slices.IndexFunc(all, func(p *process) bool { return p.probe("/leaderz") == 200 })
		if i < 0 {
			i = 0 // a busy machine may hold an election
		}

		_ = all[i].end(syscall.SIGKILL)
		again(all[i])
	})

	c, err := all[1].client(all[0].passwordFile())
	if err != nil {
		t.Fatal(err)
	}

	there, err := client.List[map[string]any](t.Context(), c, client.Op{Name: "organizations.list"})
	if err != nil || int64(len(there)) != wrote.Load() {
		t.Errorf("%d organizations exist, %d were acknowledged: %v", len(there), wrote.Load(), err)
	}

	t.Logf("%d writes, each read again", wrote.Load())
}

// A write without a key is never repeated. It must still succeed if its node stops being ready meanwhile, as in a
// rolling restart.
func TestHAProxyLetsUnreadyFakeNodeFinishItsRequests(t *testing.T) {
	t.Parallel()
	var unready, refusals atomic.Int32 // the number of the node that has the write, and its failed checks
	var nodes []string
	for i := range int32(3) {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case r.Method == http.MethodPost:
				if !unready.CompareAndSwap(0, i+1) {
					t.Error("the write was repeated")
				}

				_ = poll.Wait(r.Context(), "failed checks", poll.Timeout, func(context.Context) (bool, error) {
					return refusals.Load() > 4, nil
				})
			case r.URL.Path == "/readyz" && unready.Load() == i+1:
				refusals.Add(1)
				w.WriteHeader(http.StatusServiceUnavailable)
			}

			fmt.Fprint(w, i+1)
		}))

		t.Cleanup(node.Close)
		nodes = append(nodes, node.Listener.Addr().String())
	}

	url := "http://" + site.StartHAProxy(t, repository, true, nodes...) + "/api/cluster"
	responder := func(resp *http.Response, err error) string {
		if err != nil {
			t.Fatal(err)
		}

		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body) // an error shows in the comparison
		return string(body)
	}

	node := responder(http.Post(url, "text/plain", nil))
	if node != fmt.Sprint(unready.Load()) {
		t.Fatalf("the response to the write is %q", node)
	}

	for range 6 {
		if responder(http.Get(url)) == node {
			t.Fatal("the node got a new request while it was not ready")
		}
	}
}
