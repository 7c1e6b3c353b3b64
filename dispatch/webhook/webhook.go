package webhook

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
	"github.com/muster-hq/muster/internal/panics"
	"github.com/muster-hq/muster/internal/sleep"
)

// Store is the part of the cluster that the duty needs. Update fails with state.ErrFenced once a later term
// has begun.
type Store interface {
	Update(ctx context.Context, fn func(tx *state.Tx) error) error
	// View returns the state as of the call or later, with the leader's time.
	View(ctx context.Context) (*state.View, error)
}

// Mailer sends a mail to all of the addresses or to none. The id is the same when a mail is sent again.
type Mailer interface {
	SendAll(ctx context.Context, id string, to []string, subject, text string) error
}

// Observer counts attempts. It must be safe for concurrent use.
type Observer interface {
	Delivered(ok bool)
}

// Config configures a Duty. Mail, Limits and Observer are optional.
type Config struct {
	Store  Store
	Sender *Sender
	// PublicSender replaces Sender for user organizations. It must allow no private addresses. It is a separate Sender,
	// because a shared one would reuse the connections that it has opened for other organizations.
	PublicSender *Sender
	Mail         Mailer // nil: sending mail fails with an explanation
	Log          *slog.Logger
	Limits       limits.Limits // the zero value means limits.Default

	Observer Observer
}

// Limits of frequent messages.
const (
	channelInterval = 30 * time.Second // between two messages to a channel; notices are collected meanwhile
	maxPause        = 30 * time.Second
	batchDelay      = 20 * time.Millisecond // to handle simultaneous events together
)

// Duty sends events and notices for one term of leadership. Create it with New and run it once.
type Duty struct {
	cfg Config
	wg  sync.WaitGroup

	mu        sync.Mutex
	inFlight  map[string]bool      // by message id
	perTarget map[string]int       // number of messages in flight by webhook or channel, and by organization
	finished  chan struct{}        // signals that a message was sent or has failed
	lastSent  map[string]time.Time // by channel
}

// New returns the duty of one term.
func New(cfg Config) *Duty {
	if cfg.Limits == (limits.Limits{}) {
		cfg.Limits = limits.Default()
	}

	return &Duty{
		cfg:       cfg,
		inFlight:  map[string]bool{},
		perTarget: map[string]int{},
		lastSent:  map[string]time.Time{},
		finished:  make(chan struct{}, 1),
	}
}

// Run sends events and notices until ctx ends. It returns errors of the store.
func (d *Duty) Run(ctx context.Context) error {
	defer d.wg.Wait()

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	for ctx.Err() == nil {
		pause, ws, err := d.sendDue(ctx)
		if err != nil {
			if ctx.Err() != nil {
				return nil
			}

			return err
		}

		d.wait(ctx, ws, pause)
	}

	return nil
}

// wait waits for an event, for the end of a delivery, or until pause has passed.
func (d *Duty) wait(ctx context.Context, ws *state.WatchSet, pause time.Duration) {
	wait, cancel := context.WithTimeout(ctx, pause)
	defer cancel()

	go func() {
		select {
		case <-d.finished:
			cancel()
		case <-wait.Done():
		}
	}()

	_ = ws.Wait(wait) // its error does not matter
	sleep.For(ctx, batchDelay)
}

// sendDue runs one round of the leader's sending loop. It turns new events into deliveries (stored messages that wait
// to be sent), deletes deliveries whose webhook or notification channel is gone, and starts sending the messages that
// are due.
//
// The caller should call it again after pause, or earlier if ws reports a change.
func (d *Duty) sendDue(ctx context.Context) (pause time.Duration, ws *state.WatchSet, err error) {
	ws = state.NewWatchSet()
	view, err := d.cfg.Store.View(ctx)
	if err != nil {
		return 0, nil, fmt.Errorf("read pending deliveries: %w", err)
	}

	// Make ws report any event that is newer than this view.
	ws.AddEvents(view)
	if err := d.enqueueEvents(ctx, view); err != nil {
		return 0, nil, fmt.Errorf("create deliveries for events: %w", err)
	}

	// Read the state again to see the deliveries that were just created.
	if view, err = d.cfg.Store.View(ctx); err != nil {
		return 0, nil, fmt.Errorf("read pending deliveries: %w", err)
	}

	due, orphaned, next := notify.DueMessages(view.Watched(ws))
	if len(orphaned) > 0 {
		// Keep the commit small, and come back soon for the rest.
		orphaned = orphaned[:min(len(orphaned), 500)]
		if err := d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
			notify.DeleteDeliveries(tx, orphaned)
			return nil
		}); err != nil {
			return 0, nil, fmt.Errorf("delete orphaned deliveries: %w", err)
		}

		next = batchDelay
	}

	// Alternate between organizations, so that one backlog cannot use up all concurrent deliveries.
	due = d.inFairOrder(due)
	for i := range due {
		// Keep the shortest wait. A zero next means that nothing is scheduled.
		if wait := d.start(ctx, view.Guard(), &due[i], view.Now()); wait > 0 && (next == 0 || wait < next) {
			next = wait
		}
	}

	return min(cmp.Or(next, maxPause), maxPause), ws, nil
}

// enqueueEvents stores deliveries for the events in view that have not been read yet, using as many commits as
// necessary.
func (d *Duty) enqueueEvents(ctx context.Context, view *state.View) error {
	for more := true; more; {
		lost := false
		err := d.cfg.Store.Update(ctx, func(tx *state.Tx) (err error) {
			tx.SetActor("webhooks")
			more, lost, err = notify.EnqueueEvents(tx, view)
			return err
		})
		if err != nil {
			return err
		}

		if lost {
			d.cfg.Log.Warn("events were lost before they could be sent to webhooks")
		}
	}

	return nil
}

// inFairOrder removes the messages that are already in flight, and orders the rest so that organizations are served
// round-robin. The organizations with the fewest messages in flight go first.
func (d *Duty) inFairOrder(due []notify.Message) []notify.Message {
	d.mu.Lock()
	defer d.mu.Unlock()
	due = slices.DeleteFunc(due, func(m notify.Message) bool { return d.inFlight[m.ID] })
	return limits.RoundRobin(due, func(m notify.Message) string { return m.OrgID() }, d.perTarget)
}

// start sends a message in the background, unless too many are in flight in total, for its organization, or for its
// webhook or channel.
//
// A notification channel gets at most one message per channelInterval, except for test notices. If that holds the
// message back, start returns the remaining time. In all other cases it returns 0.
func (d *Duty) start(ctx context.Context, guard *panics.Guard, m *notify.Message, now time.Time) (wait time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()

	maxForTarget := notify.MaxPerWebhook
	if m.Channel != nil {
		maxForTarget = 1
	}

	// perTarget counts the messages in flight both by organization id and by webhook or channel id.
	if len(d.inFlight) >= d.cfg.Limits.Deliveries || d.perTarget[m.OrgID()] >= d.cfg.Limits.DeliveriesAtOnce ||
		d.perTarget[m.HookID] >= maxForTarget {
		return 0 // sendDue runs again when a message is finished
	}

	if m.Channel != nil {
		maps.DeleteFunc(d.lastSent, func(_ string, sentAt time.Time) bool { return now.Sub(sentAt) >= channelInterval })
		if sentAt, sentRecently := d.lastSent[m.HookID]; sentRecently && m.Deliveries[0].Kind != model.NoticeTest {
			return channelInterval - now.Sub(sentAt)
		}

		d.lastSent[m.HookID] = now
	}

	d.inFlight[m.ID] = true
	d.perTarget[m.HookID]++
	d.perTarget[m.OrgID()]++
	d.wg.Go(func() {
		defer d.finish(m)

		// If the commit fails, the message stays queued and is sent again. That is expected, and not logged, if this node is
		// no longer the leader (ErrFenced) or the cluster is unavailable.
		err := guard.Isolate(notify.DeliveryWork, m.HookID, func() error { return d.deliver(ctx, guard, m) })
		if err != nil && ctx.Err() == nil && !errors.Is(err, state.ErrFenced) && model.CodeOf(err) != model.Unavailable {
			d.cfg.Log.Error("a delivery was not recorded and will be repeated", "message", m.ID, "error", err)
		}
	})

	return 0
}

func (d *Duty) finish(m *notify.Message) {
	d.mu.Lock()
	delete(d.inFlight, m.ID)
	for _, id := range []string{m.HookID, m.OrgID()} {
		d.perTarget[id]--
		if d.perTarget[id] == 0 {
			delete(d.perTarget, id)
		}
	}

	d.mu.Unlock()
	sleep.Wake(d.finished)
}

// attempt sends a message if the owner of its webhook or channel may still receive it. Otherwise the attempt fails like
// any other, so the reason appears among the deliveries, and no event is lost if someone takes over soon.
func (d *Duty) attempt(ctx context.Context, m *notify.Message) model.DeliveryRecord {
	if !m.OwnedBy.IsNobody() {
		view, err := d.cfg.Store.View(ctx)
		if err != nil {
			return model.DeliveryRecord{Error: "not sent, because the owner's permissions could not be read"}
		}

		if reason := access.HookReason(view, m.OwnedBy, m.OrgID()); reason != "" {
			return model.DeliveryRecord{Error: "not sent, because " + reason + ": save it again to become its owner"}
		}
	}

	if m.Webhook != nil {
		return d.senderFor(m).Send(ctx, m, time.Now())
	}

	return d.notify(ctx, m)
}

// deliver makes one attempt to send a message to a webhook or a notification channel, and commits the outcome, which
// schedules a retry after a failure. An attempt that fails because this node stopped being the leader is not recorded:
// the next leader repeats it with the same id.
func (d *Duty) deliver(ctx context.Context, guard *panics.Guard, m *notify.Message) error {
	actor := "webhooks"
	if m.Webhook == nil {
		actor = "notifications"
	}

	var rec model.DeliveryRecord
	if !guard.Run(func() { rec = d.attempt(ctx, m) }) {
		rec.Error = panics.ErrRecovered.Error()
	}

	if ctx.Err() != nil && rec.Error != "" {
		return nil
	}

	if d.cfg.Observer != nil {
		d.cfg.Observer.Delivered(rec.Error == "")
	}

	// The jitter spreads out retries. Choose it here, so that every run of the transaction uses the same value.
	jitter := rand.Float64()
	return d.cfg.Store.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor(actor)
		return notify.RecordAttempt(tx, m, rec, jitter)
	})
}

// senderFor returns the sender with the addresses that a message's organization may reach.
func (d *Duty) senderFor(m *notify.Message) *Sender {
	if m.IsUserOrganization {
		return d.cfg.PublicSender
	}

	return d.cfg.Sender
}
