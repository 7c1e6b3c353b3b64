//go:build load

package deploy_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
)

// composeDelay is the longest that a write may take while one node is replaced or frozen.
const composeDelay = 5 * time.Second

// keyedTransport gives each write an idempotency key, which allows HAProxy to repeat it.
type keyedTransport struct{ http.RoundTripper }

func (k keyedTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	if req.Method != http.MethodGet {
		req = req.Clone(req.Context())
		req.Header.Set(spec.HeaderIdempotencyKey, rand.Text())
	}

	return k.RoundTripper.RoundTrip(req)
}

// composeWriter writes through the load balancer, and never repeats a request.
type composeWriter struct {
	*composeRig
	wrote atomic.Int64
}

// during writes from before until after do. No write may fail or take longer than composeDelay.
func (w *composeWriter) during(name string, do func()) {
	c := w.client(0)
	ctx, cancel := context.WithCancel(w.t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	for i := range 2 {
		wg.Go(func() {
			var slowest time.Duration
			tick := time.NewTicker(100 * time.Millisecond)
			defer tick.Stop()

			for k := 0; ctx.Err() == nil; k++ {
				start := time.Now()
				if _, err := c.CreateOrganization(w.t.Context(),
					model.Organization{Name: fmt.Sprintf("%s-%d-%d", name, i, k)}); err != nil {
					w.t.Errorf("%s: a write failed: %v", name, err)
				} else {
					w.wrote.Add(1)
				}

				slowest = max(slowest, time.Since(start))
				<-tick.C
			}

			w.t.Logf("%s: the slowest write took %s", name, slowest.Round(time.Millisecond))
			if slowest > composeDelay {
				w.t.Errorf("%s: a write took more than %s", name, composeDelay)
			}
		})
	}

	w.progress()
	do()
	w.progress()
}

// progress waits for enough writes to reach every node that the load balancer uses.
func (w *composeWriter) progress() {
	w.t.Helper()
	want := w.wrote.Load() + 12
	w.until("further writes", func(context.Context) error {
		if n := w.wrote.Load(); n < want {
			return fmt.Errorf("%d of %d", n, want)
		}

		return nil
	})
}

func TestComposeFailsNoWriteWhenNodesAreReplacedOrFrozen(t *testing.T) {
	r := newComposeRig(t, "haproxy")
	r.up("")
	r.enroll()
	w := &composeWriter{composeRig: r}

	const list = "deploy/compose/compose ps -q n1 n2 n3"
	before := strings.Fields(r.sh(list))
	w.during("upgrade", func() {
		r.sh("docker tag muster:1.0.0 muster:next; MUSTER_IMAGE=muster:next deploy/compose/up")
	})

	after := r.sh(list)
	for _, id := range before {
		if strings.Contains(after, id) {
			t.Errorf("the container %s was not replaced", id)
		}
	}

	follower := "n1"
	r.until("a healthy cluster", func(ctx context.Context) error {
		status, err := r.client(0).GetClusterStatus(ctx)
		follower = "n1"
		if status.Leader == follower {
			follower = "n2"
		}

		if err == nil && !status.Healthy {
			err = fmt.Errorf("%+v", status)
		}

		return err
	})

	r.wait("HAProxy to use the follower", "muster cluster status -o jsonpath={.node} | grep "+follower)

	// A frozen node may still run a write that it has received, so only a write with a key can go to another node.
	transport := r.http.Transport
	r.http.Transport = keyedTransport{transport}
	w.during("freeze", func() { r.sh("deploy/compose/compose pause " + follower) })
	r.http.Transport = transport
	r.askAgent()
	r.sh("deploy/compose/compose unpause " + follower)

	if left := r.sh("make -s down >/dev/null 2>&1; docker ps -aq"); left != "" {
		t.Errorf("containers are left: %s", left)
	}

	r.up("")
	r.until("the organizations after a restart", func(ctx context.Context) error {
		all, err := client.List[model.Organization](ctx, r.client(0), client.Op{Name: "organizations.list"})
		if err == nil && int64(len(all)) != w.wrote.Load()+1 {
			t.Errorf("%d organizations exist beside acme, and %d were acknowledged", len(all)-1, w.wrote.Load())
		}

		return err
	})
}
