package dispatch_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestFakeAgentEnrollsAfterASuspension(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	token := r.newToken(1)
	r.update(coretest.Suspend(r.org))
	if _, refusal := a.enroll(token, "web1"); !strings.Contains(refusal, "suspended") {
		t.Fatalf("the refusal is %q", refusal)
	}

	r.update(coretest.Resume(r.org))
	if w, refusal := a.enroll(token, "web1"); w.Host != "web1" {
		t.Errorf("the refusal is %q", refusal)
	}
}

func TestOrderThatOutlastsASuspensionReachesFakeAgent(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	a := r.newAgent()
	a.enroll(r.newToken(0), "web1")
	_, ds := a.connect()
	r.stopDispatch()
	change := r.queueChange(a, 1)
	r.update(func(tx *state.Tx) error { // an order that was created two hours ago, and never published
		o, _, err := agents.NextOrder(tx, r.getChange(change).HostID, "old", r.term, time.Hour)
		if err != nil {
			return err
		}

		o.Issued = o.Issued.Add(-2 * time.Hour)
		o.Expires = o.Expires.Add(-2 * time.Hour)
		return state.Put(tx, o)
	})

	r.update(coretest.Suspend(r.org))
	r.startDispatch()
	r.newAgent().enroll(r.newToken(0), "web2") // the dispatcher is at work
	r.update(func(tx *state.Tx) error { return coretest.Err(agents.ExpireOrder(tx, "old")) })
	if o, _ := state.Get[model.Order](r.db.Local(), "old"); o.Done {
		t.Fatal("the order has expired")
	}

	r.update(coretest.Resume(r.org))
	if o, _ := a.nextOrder(ds); o.ID != "old" || time.Until(o.Expires) < 30*time.Minute {
		t.Errorf("got %+v", o)
	}
}
