package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cluster"
	"github.com/muster-hq/muster/cluster/clustertest"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/poll"
)

// stalls makes leaders stall in the middle of a deletion.
type stalls struct {
	left    atomic.Int32 // how many leaders are still to stall
	stalled chan uint64  // the terms that have stalled
}

// stallingStore is a leader's store that stalls after a few commits, until the term ends.
type stallingStore struct {
	*cluster.Lead
	*stalls
	commits int
}

// Update commits, or stalls.
func (s *stallingStore) Update(ctx context.Context, fn func(tx *state.Tx) error) error {
	s.commits++
	if s.commits == 3 && s.left.Add(-1) >= 0 {
		s.stalled <- s.Term
		<-ctx.Done()
		return ctx.Err()
	}

	return s.Lead.Update(ctx, fn)
}

// untilDeletions returns a function that waits until there is something to delete.
func untilDeletions(n *cluster.Node) func(ctx context.Context) error {
	return func(ctx context.Context) error {
		ws := state.NewWatchSet()
		if orchestrate.DeletionPending(n.Local().Watched(ws)) {
			return ctx.Err()
		}

		return ws.Wait(ctx)
	}
}

// rowsAbout returns how many rows of each table contain a string, and the number of all hosts.
func rowsAbout(t *testing.T, v *state.View, text string) (rows map[string]int, hosts int) {
	t.Helper()
	rows = map[string]int{}
	err := state.Rows(v, func(r state.RawRow) error {
		if r.Table == "host" {
			hosts++
		}

		// The record of a request contains the organization's ID, and is kept for a day. Its usage is kept, too.
		if !strings.HasPrefix(r.Table, "_") && r.Table != "request" && r.Table != "usage" &&
			strings.Contains(fmt.Sprint(r.Key, r.Ranges, string(r.Value)), text) {
			rows[r.Table]++
		}

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	return rows, hosts
}

// The leader hands over in the middle of a large deletion, and the next one is killed there. Each new leader continues
// the deletion. The client's request, sent to a follower, is answered once, and a new organization with the same name
// is kept.
func TestLargeDeletionContinuesAfterLeaderChange(t *testing.T) {
	t.Parallel()
	s := &stalls{stalled: make(chan uint64, 2)}
	s.left.Store(2)
	var r *apiCluster
	ready := make(chan struct{})
	duties := func(i int, c *cluster.Config) {
		c.Duties = []cluster.NamedDuty{{
			Name: "deletions",
			Run: func(ctx context.Context, lead *cluster.Lead) error {
				select {
				case <-ready:
				case <-ctx.Done():
					return nil
				}

				return orchestrate.NewDeleter(&stallingStore{Lead: lead, stalls: s}).Work(ctx, untilDeletions(r.nodes.Node(i)))
			},
		}}
	}

	r = newAPICluster(t, 3, clustertest.WithConfig(duties))
	close(ready)
	ctx := t.Context()
	many := 500
	org := createLargeOrganization(t, r, many)

	asked := r.nodes.FollowerIndex()
	c := r.client(asked)
	answered := make(chan error, 1)
	go func() {
		answered <- c.Call(ctx, client.Op{Name: "organizations.delete", Params: map[string]string{"org": "acme"}}, nil)
	}()
	had := s.middle(t, r, asked, org, many)
	for _, op := range []client.Op{
		{Name: "organizations.create", Body: map[string]any{"name": "acme"}},
		{Name: "environments.create", Params: map[string]string{"org": "acme"}, Body: map[string]any{"name": "Big"}},
		{
			Name:   "hosts.create",
			Params: map[string]string{"org": "acme", "env": "Big"},
			Body:   map[string]any{"name": "h00001"},
		},
	} {
		if err := c.Call(ctx, op, nil); err != nil {
			t.Fatalf("%s while the other is deleted: %v", op.Name, err)
		}
	}

	third := 3 - asked - r.nodes.LeaderIndex()
	if err := r.nodes.Node(asked).TransferLeadership(ctx, r.nodes.Node(third).Name()); err != nil {
		t.Fatal(err)
	}

	s.middle(t, r, asked, org, had)
	killed := r.nodes.LeaderIndex()
	r.kill(killed)
	for _, n := range r.nodes.Nodes() {
		poll.Until(t, "the end of the deletion on "+n.Name(), func() bool { return !orchestrate.DeletionPending(n.Local()) })
		if rows, hosts := rowsAbout(t, n.Local(), org); len(rows) > 0 || hosts != 1 {
			t.Errorf("%s: left are %v, and %d hosts in all", n.Name(), rows, hosts)
		}
	}

	select {
	case err := <-answered:
		if err != nil && killed != asked {
			t.Errorf("the deletion was answered with %v", err)
		}
	case <-time.After(waitTimeout):
		t.Error("the deletion was not answered")
	}

	if killed == asked {
		return
	}

	if err := c.Call(ctx,
		client.Op{
			Name:   "hosts.show",
			Params: map[string]string{"org": "acme", "env": "Big", "host": "h00001"},
		}, nil); err != nil {
		t.Errorf("the new organization with the same name: %v", err)
	}
}

// middle waits until a leader has stalled and checks that it has deleted some of the hosts, but not all. It returns how
// many are left.
func (s *stalls) middle(t *testing.T, r *apiCluster, node int, org string, had int) (left int) {
	t.Helper()
	select {
	case <-s.stalled:
	case <-time.After(waitTimeout):
		t.Fatal("no leader stalled in the middle of the deletion")
	}

	view, err := r.nodes.Node(node).View(t.Context())
	if err != nil {
		t.Fatal(err)
	}

	left = len(state.Keys[model.HostRow](view, model.HostsOfOrganization(org)))
	if left == 0 || left >= had {
		t.Errorf("%d hosts are left of %d in the middle", left, had)
	}

	return left
}

// createLargeOrganization creates organization acme with DEFINED hosts, and returns its ID.
func createLargeOrganization(t *testing.T, r *apiCluster, hosts int) (org string) {
	t.Helper()
	env := ""
	for from := 0; from < hosts; from += 100 {
		err := r.nodes.Leader().Update(t.Context(), func(tx *state.Tx) error {
			if from == 0 {
				admin, err := account.UserByName(tx, "admin")
				if err != nil {
					return err
				}

				o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "acme"}, admin.ID, false)
				if err != nil {
					return err
				}

				e, err := orchestrate.CreateEnvironment(tx, o.ID, model.Environment{Name: "Big"})
				if err != nil {
					return err
				}

				org = o.ID
				env = e.ID
			}

			for i := from; i < min(from+100, hosts); i++ {
				if _, err := orchestrate.CreateHost(tx, org, env, model.Host{Name: fmt.Sprintf("h%05d", i)}); err != nil {
					return err
				}
			}

			return nil
		})
		if err != nil {
			t.Fatal(err)
		}
	}

	return org
}
