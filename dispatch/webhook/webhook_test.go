package webhook

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/poll"
)

// rig is a store with an organization, and a server that receives its webhooks.
type rig struct {
	limits limits.Limits // zero: the defaults
	t      *testing.T
	db     *statetest.DB
	server *httptest.Server
	org    string

	mu     sync.Mutex
	now    time.Time
	status int
	got    []receivedRequest
	hold   chan struct{} // if set, answers wait until it is closed
}

type receivedRequest struct {
	id   string
	kind string
	good bool // the signature is valid
	note model.EventNote
}

func newRig(t *testing.T) *rig {
	r := &rig{t: t, now: time.Now(), status: http.StatusNoContent}
	r.db = statetest.New(t, orchestrate.Tables()...)
	r.db.SetClock(func() time.Time {
		r.mu.Lock()
		defer r.mu.Unlock()
		return r.now
	})

	r.server = httptest.NewServer(http.HandlerFunc(r.serve))
	t.Cleanup(r.server.Close)
	r.do(func(tx *state.Tx) error {
		r.org = "ORG"
		return state.Put(tx, &model.OrganizationRow{ID: r.org, Name: "acme", AccessKey: "a"})
	})

	return r
}

func (r *rig) serve(w http.ResponseWriter, req *http.Request) {
	body, _ := io.ReadAll(req.Body)
	var m message
	_ = json.Unmarshal(body, &m)
	key, _ := (&model.Webhook{SigningSecret: testSecret}).SigningKey()
	id := req.Header.Get("webhook-id")
	r.mu.Lock()
	r.got = append(r.got, receivedRequest{
		id,
		m.Type,
		req.Header.Get("webhook-signature") == Sign(key, id, req.Header.Get("webhook-timestamp"), body),
		m.Data.EventNote,
	})

	status := r.status
	hold := r.hold
	r.mu.Unlock()
	if hold != nil {
		<-hold
	}

	w.WriteHeader(status)
}

func (r *rig) do(f func(tx *state.Tx) error) {
	r.t.Helper()
	if err := r.db.Update(r.t.Context(), f); err != nil {
		r.t.Fatal(err)
	}
}

func (r *rig) set(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	f()
}

func (r *rig) arrivals() []receivedRequest {
	r.mu.Lock()
	defer r.mu.Unlock()
	return append([]receivedRequest(nil), r.got...)
}

// hook creates a webhook for kinds of events.
func (r *rig) hook(events ...string) {
	r.t.Helper()
	doc := hookAt(r.t, r.server.URL)
	doc.Events = events
	r.do(func(tx *state.Tx) error {
		_, err := orchestrate.Webhooks().Create(tx, r.org, r.org, doc, true)
		return err
	})
}

func (r *rig) environment(name string) {
	r.t.Helper()
	r.do(func(tx *state.Tx) error {
		tx.SetActor("ann")
		_, err := orchestrate.CreateEnvironment(tx, r.org, model.Environment{Name: name})
		return err
	})
}

// lead runs a duty until stop is called.
func (r *rig) lead() (stop func()) {
	ctx, cancel := context.WithCancel(r.t.Context())
	sender := NewSender(local())
	done := make(chan error, 1)
	d := New(Config{Store: r.db, Sender: sender, Log: slog.New(slog.DiscardHandler), Limits: r.limits})
	go func() { done <- d.Run(ctx) }()
	return func() {
		cancel()
		if err := <-done; err != nil {
			r.t.Errorf("the duty ended with %v", err)
		}

		sender.Close()
	}
}

func (r *rig) waiting() []*model.Delivery {
	return state.List[model.Delivery](r.db.Local(), model.AllDeliveries)
}

// waitForMark waits until the duty has written its first mark. Events from then on are sent.
func (r *rig) waitForMark() {
	r.t.Helper()
	poll.Until(r.t, "the mark", func() bool {
		_, ok := state.Get[model.EventMark](r.db.Local(), model.EventMarkKey)
		return ok
	})
}

func (r *rig) logLines(log string) string {
	var all []string
	state.ReadLog(r.db.Local(), log, state.LogRange{}, func(l state.LogRecord) bool {
		all = append(all, string(l.Data))
		return true
	})

	return strings.Join(all, "\n")
}

func (r *rig) hookID() string {
	return state.List[model.WebhookRow](r.db.Local(), model.EventWebhooks)[0].ID
}

func TestEventsAreSent(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stop := r.lead()
	r.waitForMark()
	r.environment("before")
	r.hook("environment.*")
	r.environment("one")
	r.do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateOrganization(tx, r.org, []byte(`{"description": "other event"}`))
		return err
	})

	r.environment("two")
	poll.Until(r.t, "two requests", func() bool { return len(r.arrivals()) >= 2 && len(r.waiting()) == 0 })
	stop()
	got := r.arrivals()
	if len(got) != 2 || got[0].id == got[1].id {
		t.Errorf("%+v", got)
	}

	for _, g := range got {
		if g.kind != "environment.created" || !g.good {
			t.Errorf("%+v", g)
		}
	}

	if log := r.logLines(model.DeliveryLogOf(r.org, r.hookID())); strings.Count(log, `"status":204`) != 2 {
		t.Errorf("the log of deliveries: %s", log)
	}
}

func TestEventOfDriftHasItsSentenceAfterTheRepair(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stop := r.lead()
	r.waitForMark()
	stop()
	r.hook("drift.created")
	drift := &model.DriftRow{OrgID: r.org, Sync: model.SyncDrifted, Message: "/etc/motd: missing"}
	r.do(func(tx *state.Tx) error {
		e, err := orchestrate.CreateEnvironment(tx, r.org, model.Environment{Name: "Dev"})
		if err != nil {
			return err
		}

		h, err := orchestrate.CreateHost(tx, r.org, e.ID, model.Host{Name: "web1"})
		if err != nil {
			return err
		}

		drift.HostID = h.ID
		return state.Put(tx, drift)
	})

	r.do(func(tx *state.Tx) error {
		state.Delete[model.DriftRow](tx, drift.Key())
		return nil
	})
	defer r.lead()()
	poll.Until(r.t, "a request", func() bool { return len(r.arrivals()) > 0 })
	if got := r.arrivals()[0].note; got != (model.EventNote{
		Environment: "Dev",
		Host:        "web1",
		Sync:        drift.Sync,
		Message:     drift.Message,
	}) {
		t.Errorf("%+v", got)
	}
}

func TestNextLeaderContinuesRetries(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stop := r.lead()
	r.waitForMark()
	r.hook("*")
	poll.Until(r.t, "the webhook's own event", func() bool { return len(r.arrivals()) == 1 && len(r.waiting()) == 0 })
	r.set(func() { r.status = http.StatusServiceUnavailable })
	r.environment("one")
	failed := func(n int) func() bool {
		return func() bool {
			w := r.waiting()
			return len(w) == 1 && w[0].Attempts == n
		}
	}

	poll.Until(r.t, "a failed attempt", failed(1))
	stop()
	r.set(func() { r.now = r.now.Add(10 * time.Second) })
	stop = r.lead()
	poll.Until(r.t, "a second attempt", failed(2))
	if h, ok := state.Get[model.WebhookHealth](r.db.Local(), r.hookID()); !ok ||
		h.Disabled || !strings.Contains(h.Error, "503") {
		t.Errorf("health %+v", h)
	}

	stop()
	r.set(func() {
		r.now = r.now.Add(time.Minute)
		r.status = http.StatusOK
	})

	stop = r.lead()
	poll.Until(r.t, "the delivery", func() bool { return len(r.waiting()) == 0 })
	stop()
	got := r.arrivals()
	if len(got) != 4 || got[1].id != got[2].id || got[2].id != got[3].id || got[0].id == got[1].id {
		t.Errorf("%+v", got)
	}

	if _, ok := state.Get[model.WebhookHealth](r.db.Local(), r.hookID()); ok {
		t.Error("the webhook still counts as failing after a success")
	}
}

func TestCutOffAttemptIsSentAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stop := r.lead()
	r.waitForMark()
	hold := make(chan struct{})
	r.set(func() { r.hold = hold })
	r.hook("environment.*")
	r.environment("one")
	poll.Until(r.t, "a request", func() bool { return len(r.arrivals()) == 1 })
	stop()
	close(hold)
	if w := r.waiting(); len(w) != 1 || w[0].Attempts != 0 {
		t.Fatalf("waiting %+v", w)
	}

	stop = r.lead()
	poll.Until(r.t, "the delivery", func() bool { return len(r.waiting()) == 0 })
	stop()
	if got := r.arrivals(); len(got) != 2 || got[0].id != got[1].id {
		t.Errorf("%+v", got)
	}
}

// TestFailingWebhookIsDisabled also checks the notice, and that an update enables the webhook again.
func TestFailingWebhookIsDisabled(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stop := r.lead()
	r.waitForMark()
	r.set(func() { r.status = http.StatusGone })
	r.hook("environment.*")
	r.environment("one")
	poll.Until(r.t, "a failed attempt", func() bool {
		w := r.waiting()
		return len(w) == 1 && w[0].Attempts == 1
	})

	stop()
	r.set(func() { r.now = r.now.Add(6 * 24 * time.Hour) })
	stop = r.lead()
	poll.Until(r.t, "the webhook is disabled, without pending deliveries", func() bool {
		h, ok := state.Get[model.WebhookHealth](r.db.Local(), r.hookID())
		return ok && h.Disabled && len(r.waiting()) == 0
	})

	if log := r.logLines(model.NotificationLogOf(r.org)); !strings.Contains(log, "disabled") ||
		!strings.Contains(log, "webhook h") {
		t.Errorf("notices: %s", log)
	}

	r.set(func() { r.status = http.StatusOK })
	r.do(func(tx *state.Tx) error {
		_, err := orchestrate.Webhooks().Update(tx, r.org, r.org, "h", []byte(`{"description": "again"}`), true)
		return err
	})

	r.environment("two")
	poll.Until(r.t, "the next event is sent", func() bool { return len(r.arrivals()) == 3 && len(r.waiting()) == 0 })
	stop()
}

func TestLostEventsAreReported(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stop := r.lead()
	r.waitForMark()
	r.hook("environment.*")
	stop()
	r.do(func(tx *state.Tx) error {
		return state.Put(tx, &model.EventMark{Epoch: r.db.Local().Epoch() - 1, Index: 1})
	})
	r.environment("one")
	stop = r.lead()
	poll.Until(r.t, "a notice", func() bool {
		return strings.Contains(r.logLines(model.NotificationLogOf(r.org)), "events were dropped")
	})
	poll.Until(r.t, "the remaining event is sent", func() bool { return len(r.arrivals()) == 1 && len(r.waiting()) == 0 })
	stop()
}

func TestEventsWaitWhileTheOwnerLacksPermission(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	stop := r.lead()
	r.waitForMark()
	r.hook("environment.*")
	r.do(func(tx *state.Tx) error {
		hook, _ := state.Edit[model.WebhookRow](tx, r.hookID())
		hook.OwnedBy = model.Actor{UserID: "BOB", Name: "bob"}
		return errors.Join(state.Put(tx, hook), state.Put(tx, &model.UserRow{ID: "BOB", Username: "bob"}))
	})

	r.environment("one")
	poll.Until(t, "a refused attempt", func() bool {
		return strings.Contains(r.logLines(model.DeliveryLogOf(r.org, r.hookID())), "bob no longer has the deploy permission")
	})
	stop()
	if got := r.arrivals(); len(got) != 0 {
		t.Fatalf("the receiver got %+v", got)
	}

	r.do(func(tx *state.Tx) error {
		org := model.Owner{Level: model.LevelOrganization, OrgID: r.org, ID: r.org}
		return state.Put(tx, &model.GroupRow{Owner: org, Name: model.GroupDeployers, Users: []string{"BOB"}})
	})
	r.set(func() { r.now = r.now.Add(time.Hour) })
	defer r.lead()()
	poll.Until(t, "the event", func() bool { return len(r.arrivals()) == 1 })
}
