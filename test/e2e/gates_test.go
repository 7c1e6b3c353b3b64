package e2e

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/test/site"
)

func TestScheduledRequestRunsOnceWhenTheLeaderIsKilled(t *testing.T) {
	t.Parallel()
	r := startSite(t, site.Config{Nodes: 3})
	r.startHosts(1)
	leader := 0
	r.until("a leader", func() (ok bool) {
		var err error
		leader, err = r.site.Leader(r.ctx)
		return err == nil
	})

	cl, err := r.site.Client(leader)
	r.must(err)
	var stored *client.StoredError

	// On a slow machine the time may have passed when the request arrives.
	for lead := 3 * time.Second; stored == nil; lead *= 2 {
		err := cl.Call(r.ctx, client.Op{
			Name:   "hosts.run",
			Params: r.params("host", "h00"),
			Body:   model.HostCommand{Argv: []string{"sh", "-c", "echo ran >>log"}},
			Query:  map[string][]string{"at": {time.Now().Add(lead).Format(time.RFC3339)}},
		}, nil)
		if !errors.As(err, &stored) &&
			((model.CodeOf(err) != model.Invalid && model.CodeOf(err) != model.Unavailable) || lead > time.Minute) {
			t.Fatalf("the request was not stored: %v", err)
		}
	}

	r.site.Nodes[leader].Kill()

	var req model.StoredRequest
	var rollouts struct{ Items []model.Rollout }
	r.until("the command to succeed", func() bool {
		r.call(client.Op{Name: "requests.show", Params: r.params("request", stored.Request.ID)}, &req)
		if req.State.Open() {
			return false
		}

		if req.State != model.RequestDone {
			t.Fatalf("the request has ended with %+v", req)
		}

		r.call(client.Op{Name: "rollouts.list", Params: r.params()}, &rollouts)
		return slices.ContainsFunc(rollouts.Items, func(ro model.Rollout) bool {
			return slices.Contains(req.Rollouts, ro.ID) && ro.State == model.RolloutSucceeded
		})
	})

	runs := slices.DeleteFunc(rollouts.Items, func(ro model.Rollout) bool { return ro.Request != req.ID })
	if log := r.fileOf("h00", "log"); log != "ran\n" || len(runs) != 1 {
		t.Errorf("the log is %q after %d rollouts", log, len(runs))
	}
}
