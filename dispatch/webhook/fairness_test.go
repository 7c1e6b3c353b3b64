package webhook

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/poll"
)

// hanging creates organizations with webhooks whose receiver never answers. It returns their ids, and how many requests
// hang.
func (r *rig) hanging(organizations, hooks int) (ids []string, open *atomic.Int32) {
	r.t.Helper()
	open = new(atomic.Int32)
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, req *http.Request) {
		_, _ = io.Copy(io.Discard, req.Body) // otherwise the server does not notice that the client has gone
		open.Add(1)
		defer open.Add(-1)
		<-req.Context().Done()
	}))

	r.t.Cleanup(server.Close)
	r.t.Cleanup(server.CloseClientConnections)
	for i := range organizations {
		id := "BUSY" + strconv.Itoa(i)
		ids = append(ids, id)
		r.do(func(tx *state.Tx) error {
			if err := state.Put(tx, &model.OrganizationRow{ID: id, Name: "busy" + strconv.Itoa(i), AccessKey: "b"}); err != nil {
				return err
			}

			for j := range hooks {
				doc := hookAt(r.t, server.URL)
				doc.Name = "h" + strconv.Itoa(j)
				doc.Events = []string{"environment.*"}
				if _, err := orchestrate.Webhooks().Create(tx, id, id, doc, true); err != nil {
					return err
				}
			}

			return nil
		})
	}

	return ids, open
}

// environments creates environments of an organization, each of which is an event.
func (r *rig) environments(org string, n int) {
	r.t.Helper()
	for i := range n {
		r.do(func(tx *state.Tx) error {
			_, err := orchestrate.CreateEnvironment(tx, org, model.Environment{Name: fmt.Sprintf("e%d-%d", i, tx.Index())})
			return err
		})
	}
}

func TestHangingReceiversDoNotBlockOtherOrganizations(t *testing.T) {
	t.Parallel()
	deliverBesideHangingReceivers(t)
}

// deliverBesideHangingReceivers lets the receivers of an organization hang, and returns how long another one's event
// takes.
func deliverBesideHangingReceivers(t *testing.T) time.Duration {
	r := newRig(t)
	stop := r.lead()
	defer stop()

	r.waitForMark()
	r.hook("environment.*")
	busy, open := r.hanging(1, 40)
	r.environments(busy[0], 5)
	most := int32(limits.Default().DeliveriesAtOnce)
	poll.Until(r.t, "as many requests as may hang", func() bool { return open.Load() == most })
	start := time.Now()
	r.environment("one")
	poll.Until(r.t, "the event of the quiet organization", func() bool { return len(r.arrivals()) == 1 })
	elapsed := time.Since(start)
	if n := open.Load(); n > most {
		t.Errorf("%d requests of the busy organization at once", n)
	}

	return elapsed
}

// TestNewEventsGoBeforeRetries checks the order within an organization, and that a webhook which fails does not delay
// one that works.
func TestNewEventsGoBeforeRetries(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.limits = limits.Limits{Deliveries: 1, DeliveriesAtOnce: 1, DeliveriesWaiting: 100}
	stop := r.lead()
	r.waitForMark()
	r.set(func() { r.status = http.StatusServiceUnavailable })
	r.hook("environment.*")
	r.environments(r.org, 5)
	poll.Until(r.t, "failed attempts", func() bool {
		failed := 0
		for _, d := range r.waiting() {
			failed += d.Attempts
		}

		return failed == 5
	})

	stop()
	r.set(func() {
		r.now = r.now.Add(time.Hour)
		r.status = http.StatusOK
		r.got = nil
	})

	r.environment("new")
	stop = r.lead()
	poll.Until(r.t, "all", func() bool { return len(r.waiting()) == 0 })
	stop()
	newest := r.arrivals()[0]
	old := map[string]bool{}
	for _, g := range r.arrivals()[1:] {
		old[g.id] = true
	}

	if len(old) != 5 || old[newest.id] {
		t.Errorf("arrivals %+v", r.arrivals())
	}
}

// TestOrganizationsAreServedRoundRobin checks in which order the messages of several organizations start.
func TestOrganizationsAreServedRoundRobin(t *testing.T) {
	t.Parallel()
	message := func(org, id string) notify.Message {
		return notify.Message{ID: id, HookID: org + id, Deliveries: []model.Delivery{{OrgID: org}}}
	}
	d := New(Config{})
	d.perTarget["a"] = 1
	got := ""
	for _, m := range d.inFairOrder([]notify.Message{
		message("a", "1"), message("a", "2"), message("a", "3"), message("b", "4"), message("b", "5"),
	}) {
		got += m.ID
	}

	if got != "41523" {
		t.Errorf("order %s", got)
	}
}

// TestWaitingDeliveriesAreBounded checks that the webhooks of an organization share its limit, and that the number of
// webhooks is limited.
func TestWaitingDeliveriesAreBounded(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stop := r.lead()
	r.waitForMark()
	busy, _ := r.hanging(1, 100)
	r.do(func(tx *state.Tx) error {
		doc := hookAt(t, r.server.URL)
		doc.Name = "one-more"
		doc.Events = []string{"*"}
		if _, err := orchestrate.Webhooks().Create(tx, busy[0], busy[0], doc, true); model.CodeOf(err) != model.Conflict {
			t.Errorf("another webhook: %v", err)
		}

		return nil
	})

	most := limits.Default().DeliveriesWaiting
	r.environments(busy[0], most/100+10)
	r.hook("environment.*")
	r.environment("one")
	poll.Until(r.t, "the event of the quiet organization", func() bool { return len(r.arrivals()) == 1 })
	stop()
	ofBusy := slices.DeleteFunc(r.waiting(), func(d *model.Delivery) bool { return d.OrgID != busy[0] })
	if n := len(ofBusy); n > most+100 || n < most/2 {
		t.Errorf("%d deliveries wait; the limit is %d", n, most)
	}
}
