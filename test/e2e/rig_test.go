// Package e2e tests the built programs as a complete installation: nodes, agents and guests, controlled as a
// user would.
package e2e

import (
	"context"
	"encoding/json"
	"os"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/poll"
	"github.com/muster-hq/muster/internal/testenv"
	"github.com/muster-hq/muster/test/site"
)

// limit bounds each wait.
const limit = 60 * time.Second

// rig is a running site with helpers for tests, which act as the administrator.
type rig struct {
	t    *testing.T
	ctx  context.Context
	dir  string
	site *site.Site
}

// startSite starts nodes and creates the site's organization and environment. The nodes stop after the test.
func startSite(t *testing.T, cfg site.Config) *rig {
	t.Helper()
	cfg.Bin = testenv.Programs(t)
	cfg.Dir = t.TempDir()
	s, err := site.StartChecked(t, cfg)
	if err != nil {
		t.Fatal(err)
	}

	r := &rig{t: t, ctx: t.Context(), dir: cfg.Dir, site: s}
	t.Cleanup(func() {
		if t.Failed() {
			r.logs()
		}

		s.Stop()
	})

	r.call(client.Op{Name: "organizations.create", Body: map[string]string{"name": s.Org}}, nil)
	r.call(client.Op{Name: "environments.create", Params: r.params(), Body: map[string]string{"name": s.Env}}, nil)
	return r
}

// logs prints the end of the log of each process. If the directory MUSTER_KEEP is set, it also dumps the
// goroutines of all processes and copies all files there.
func (r *rig) logs() {
	if keep := os.Getenv("MUSTER_KEEP"); keep != "" {
		for _, n := range r.site.Nodes {
			n.DumpGoroutines()
		}

		for _, a := range r.site.Agents {
			a.DumpGoroutines()
		}

		if err := os.CopyFS(keep, os.DirFS(r.dir)); err != nil {
			r.t.Logf("keep %s: %v", keep, err)
		}
	}

	for _, n := range r.site.Nodes {
		r.t.Logf("== %s\n%s", n.Name, n.Tail())
	}

	for _, a := range r.site.Agents {
		r.t.Logf("== %s\n%s", a.Host, a.Tail())
	}
}

// params returns the parameters of an operation in the site's organization and environment.
func (r *rig) params(more ...string) map[string]string { return r.site.Params(more...) }

// callAnyNode does an operation on the first node that answers, and retries while none is available. A conflict
// counts as success if an earlier try may have been carried out.
func (r *rig) callAnyNode(op client.Op, out any) error {
	var last error
	maybeDone := false
	return poll.Wait(r.ctx, op.Name, limit, func(ctx context.Context) (bool, error) {
		for i := range r.site.Nodes {
			c, err := r.site.Client(i)
			if err == nil {
				err = c.Call(ctx, op, out)
			}

			code := model.CodeOf(err)
			if err == nil || (maybeDone && out == nil && code == model.Conflict) {
				return true, nil
			}

			maybeDone = maybeDone || code == model.Unknown || client.IsUnreachable(err)
			last = err
			if !client.IsUnreachable(err) && code != model.Unavailable && code != model.Unknown {
				r.t.Helper()
				r.t.Fatalf("%s: %v", op.Name, err)
			}
		}

		return false, last
	})
}

func (r *rig) call(op client.Op, out any) {
	r.t.Helper()
	if err := r.callAnyNode(op, out); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) enrollToken(uses int) string {
	r.t.Helper()
	f, err := r.site.EnrollToken(r.ctx, uses)
	if err != nil {
		r.t.Fatal(err)
	}

	return f
}

// application creates an application and uploads the contents of its files.
func (r *rig) application(doc json.RawMessage, texts map[string]string) {
	r.t.Helper()
	var named struct{ Name string }
	if err := json.Unmarshal(doc, &named); err != nil {
		r.t.Fatal(err)
	}

	r.call(client.Op{Name: "applications.create", Params: r.params(), Body: doc}, nil)
	c, err := r.site.Client(0)
	if err != nil {
		r.t.Fatal(err)
	}

	for name, text := range texts {
		op := client.Op{Name: "files.content.set", Level: "application", Params: r.params("app", named.Name, "file", name)}
		if err := c.Upload(r.ctx, op, name, []byte(text)); err != nil {
			r.t.Fatal(err)
		}
	}
}

// install installs an application, and fails the test if one of its changes fails.
func (r *rig) install(host, app string) {
	r.t.Helper()
	r.call(client.Op{
		Name:   "host.applications.create",
		Params: r.params("host", host),
		Body:   map[string]string{"application": app},
	}, nil)

	for _, c := range r.waitForChanges(host) {
		if c.Failed() {
			r.t.Fatalf("installing %s on %s: %s", app, host, describe(c))
		}
	}
}

// set creates or updates a setting.
func (r *rig) set(level, op string, params map[string]string, key string, value any) {
	r.t.Helper()
	r.call(client.Op{Name: op, Level: level, Params: params, Body: map[string]any{"key": key, "value": value}}, nil)
}

// waitForChanges waits until no change of the host is pending, and returns all changes.
func (r *rig) waitForChanges(host string) []model.ChangeView {
	r.t.Helper()
	var all []model.ChangeView
	err := poll.Wait(r.ctx, "the changes of "+host+" to end", limit, func(context.Context) (bool, error) {
		all = nil
		var l struct{ Items []model.ChangeView }
		op := client.Op{
			Name:   "host.changes.list",
			Params: r.params("host", host),
			Query:  map[string][]string{"show_processed": {"true"}},
		}

		if err := r.callAnyNode(op, &l); err != nil {
			return false, err
		}

		all = l.Items
		for _, c := range all {
			if c.Pending() {
				return false, nil
			}
		}

		return len(all) > 0, nil
	})
	if err != nil {
		if len(all) > 0 {
			r.t.Logf("the last change: %s", describe(all[len(all)-1]))
		}

		r.t.Fatal(err)
	}

	return all
}

// waitState waits until a host has a state.
func (r *rig) waitState(host string, want model.HostState) {
	r.t.Helper()
	err := poll.Wait(r.ctx, host+" to be "+string(want), limit, func(context.Context) (bool, error) {
		var h model.Host
		for _, a := range r.site.Agents {
			select {
			case <-a.Done():
				r.t.Fatalf("the agent of %s exited:\n%s", a.Host, a.Tail())
			default:
			}
		}

		c, err := r.site.Client(0)
		if err != nil {
			return false, err
		}

		err = c.Call(r.ctx, client.Op{Name: "hosts.show", Params: r.params("host", host)}, &h)
		return h.State == want, err
	})
	if err != nil {
		var l json.RawMessage
		r.call(client.Op{Name: "host.compliance.list", Params: r.params("host", host)}, &l)
		r.t.Fatalf("%v; its compliance errors: %s", err, l)
	}
}
