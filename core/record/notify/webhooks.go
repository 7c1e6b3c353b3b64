package notify

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
)

const (
	maxEventsPerCommit = 2000     // events per commit
	maxEnqueued        = 64 << 10 // bytes of deliveries after which a commit takes no further event
	markInterval       = 50       // Raft entries after which the mark moves even without a delivery
)

// PrepareWebhook updates a webhook's row before it is created or updated. It clears the recorded failures, which
// enables a disabled webhook again. If the webhook subscribes to events, it gets a signing secret, and w.Since is set
// so that events from before the subscription are not delivered. It returns a Conflict error if too many of the
// organization's webhooks already receive events.
func PrepareWebhook(tx *state.Tx, w *model.WebhookRow) error {
	state.Delete[model.WebhookHealth](tx, w.ID)
	if len(w.Document.Events) == 0 {
		w.Since = 0
		return nil
	}

	// Since is the Raft index at which the subscription began, so 0 means that it begins now.
	if w.Since == 0 {
		n := 0
		for _, other := range state.List[model.WebhookRow](tx.Untracked(), model.ObjectsOf(w.OrgID)) {
			if other.ID != w.ID && len(other.Document.Events) > 0 {
				n++
			}
		}

		if n >= maxWebhooks {
			return model.Errorf(model.Conflict,
				"events: %d webhooks of this organization get events, and no more may: "+
					"delete one, or let a receiver pass them on", n)
		}

		w.Since = tx.Index()
	}

	w.Document.SigningSecret = cmp.Or(w.Document.SigningSecret, newSigningSecret())
	return nil
}

// newSigningSecret returns a random secret for signing a webhook's messages.
func newSigningSecret() string {
	var key [32]byte
	_, _ = rand.Read(key[:]) // never fails
	return model.SigningPrefix + base64.StdEncoding.EncodeToString(key[:])
}

// webhookNamed returns an organization's webhook by name, or a NotFound error.
func webhookNamed(r state.Reader, orgID, name string) (*model.WebhookRow, error) {
	w, ok := state.Find[model.WebhookRow](r, model.ObjectNamed(orgID, name))
	if !ok {
		return nil, model.Errorf(model.NotFound, "webhook %q not found", name)
	}

	return w, nil
}

// StartRun prepares a manual run of a webhook. It returns the webhook's row and a new message ID for the webhook-id
// header. If the webhook has no signing secret yet, StartRun creates one. It returns a NotFound error if there is no
// such webhook.
func StartRun(tx *state.Tx, orgID, name string) (row *model.WebhookRow, id string, err error) {
	found, err := webhookNamed(tx, orgID, name)
	if err != nil {
		return nil, "", err
	}

	row, _ = state.Edit[model.WebhookRow](tx, found.ID)
	if row.Document.SigningSecret == "" {
		row.Document.SigningSecret = newSigningSecret()
		row.Version++
		if err := state.Put(tx, row); err != nil {
			return nil, "", err
		}
	}

	var raw [16]byte
	_, _ = rand.Read(raw[:]) // never fails
	return row, "msg_" + hex.EncodeToString(raw[:]), nil
}

// RecordRun logs the attempts of a run, unless the webhook was deleted.
func RecordRun(tx *state.Tx, row *model.WebhookRow, records []model.DeliveryRecord) error {
	if _, ok := state.Get[model.WebhookRow](tx.Untracked(), row.ID); !ok {
		return nil
	}

	for _, rec := range records {
		if err := logAttempt(tx, row.OrgID, row.ID, rec); err != nil {
			return err
		}
	}

	return nil
}

// EnqueueEvents turns the next events in v into deliveries for the webhooks that subscribe to them. It continues from
// the stored EventMark (the position of the last processed event) and advances the mark in the same transaction, so no
// event is queued twice. more reports that events remain, so the caller should call it again. lost reports that events
// were dropped before they could be queued, because of a restore or a long backlog. Each organization with webhooks
// then gets a line in its notification log.
func EnqueueEvents(tx *state.Tx, v *state.View) (more, lost bool, err error) {
	mark, ok := state.Edit[model.EventMark](tx, model.EventMarkKey)
	if !ok {
		return false, false, putMark(tx, &model.EventMark{}, v, state.EventsEnd(v)) // Earlier events are not delivered.
	}

	hooks := hooksOf(tx)
	if len(hooks) == 0 {
		return false, false, skipEvents(tx, mark, v)
	}

	queues := queues{hooks: hooks, wanting: map[[2]string][]*model.WebhookRow{}, waiting: map[string]int{}}
	events, next, lost, err := queues.eventsAfter(v, mark)
	if err != nil {
		return false, lost, err
	}

	if lost {
		if err := logLostEvents(tx, hooks); err != nil {
			return false, lost, err
		}
	}

	enqueued := 0
	more = len(events) == maxEventsPerCommit
	for i := range events {
		if i > 0 && tx.Size() > maxEnqueued { // Leave the rest for the next commit.
			next = events[i-1].Version
			more = true
			break
		}

		// All organizations share the mark, so an event that panics must be dropped.
		var n int
		err := v.Guard().Try(func() (err error) {
			n, err = queues.add(tx, v.Epoch(), &events[i])
			return err
		})
		if panics.Is(err) {
			n = 1 // so that the mark moves
			line := "an event was not sent to webhooks, because " + err.Error()
			err = Log(tx, model.NotificationLogOf(events[i].Org), "", "", line)
		}

		if err != nil {
			return false, lost, err
		}

		enqueued += n
	}

	// If nothing happened, save the commit and move the mark only occasionally. Reading the same events again is harmless.
	isIdle := enqueued == 0 && !more && !lost
	if isIdle && next.Index-mark.Index < markInterval {
		return false, false, nil
	}

	return more, lost, putMark(tx, mark, v, next)
}

// skipEvents moves the mark past all events in v while no webhook subscribes to any. It does so only rarely, to save
// commits.
func skipEvents(tx *state.Tx, mark *model.EventMark, v *state.View) error {
	end := state.EventsEnd(v)
	if mark.Epoch == v.Epoch() && end.Index-mark.Index < 20*markInterval {
		return nil
	}

	return putMark(tx, mark, v, end)
}

// putMark stores that the events in v up to and including the version last have been handled.
func putMark(tx *state.Tx, mark *model.EventMark, v *state.View, last state.Version) error {
	mark.Epoch = v.Epoch()
	mark.Index = last.Index
	mark.Pos = last.Pos
	return state.Put(tx, mark)
}

// eventsAfter returns up to maxEventsPerCommit events after the mark that a webhook subscribes to, and the version to
// continue from. If the mark is from another epoch or its events are no longer kept, it starts with the oldest event
// and reports the loss.
func (q *queues) eventsAfter(
	v *state.View, mark *model.EventMark,
) (found []state.Event, next state.Version, lost bool, err error) {
	match := func(e *state.Event) bool { return len(q.wantedBy(e)) > 0 }
	if mark.Epoch == v.Epoch() {
		found, next, err = state.Events(v, state.Version{Index: mark.Index, Pos: mark.Pos}, maxEventsPerCommit, match)
		if model.CodeOf(err) != model.Gone {
			return found, next, false, err
		}
	}

	found, next, err = state.Events(v, state.EventsStart(v), maxEventsPerCommit, match)
	return found, next, true, err
}

// hooksOf returns the enabled webhooks with events, by organization.
func hooksOf(r state.Reader) map[string][]*model.WebhookRow {
	out := map[string][]*model.WebhookRow{}
	for _, w := range state.List[model.WebhookRow](r, model.EventWebhooks) {
		if h, ok := state.Get[model.WebhookHealth](r, w.ID); ok && h.Disabled {
			continue
		}

		out[w.OrgID] = append(out[w.OrgID], w)
	}

	return out
}

func logLostEvents(tx *state.Tx, hooks map[string][]*model.WebhookRow) error {
	for _, org := range slices.Sorted(maps.Keys(hooks)) {
		err := Log(tx, model.NotificationLogOf(org), "", "",
			"webhooks: events were dropped before they could be sent, because there were too many or the cluster was "+
				"restored: read the objects again")
		if err != nil {
			return err
		}
	}

	return nil
}

// queues turns events into deliveries for webhooks. It is valid only within one transaction.
type queues struct {
	hooks   map[string][]*model.WebhookRow    // by organization
	wanting map[[2]string][]*model.WebhookRow // by organization and kind of event
	waiting map[string]int                    // deliveries, by webhook
}

// wantedBy returns the webhooks that want an event.
func (q *queues) wantedBy(e *state.Event) []*model.WebhookRow {
	key := [2]string{e.Org, e.Kind}
	out, ok := q.wanting[key]
	if !ok {
		for _, w := range q.hooks[e.Org] {
			if w.Document.Wants(e.Kind) {
				out = append(out, w)
			}
		}

		q.wanting[key] = out
	}

	return out
}

// add creates a delivery (a queued message) of the event e for each webhook that subscribed to it before it happened,
// and returns the number of those webhooks. If a webhook's queue is full, its delivery is dropped but still counted.
// The delivery that fills a queue also logs a warning.
func (q *queues) add(tx *state.Tx, epoch uint64, e *state.Event) (n int, err error) {
	for _, w := range q.wantedBy(e) {
		// Since is the Raft index at which the webhook subscribed.
		if e.Version.Index <= w.Since {
			continue
		}

		n++

		// Count each queue once per transaction. The read is untracked, so that concurrent sends cause no conflict.
		waiting, counted := q.waiting[w.ID]
		if !counted {
			waiting = len(state.Keys[model.Delivery](tx.Untracked(), model.DeliveriesOf(w.ID)))
			q.waiting[w.ID] = waiting
		}

		limit := queueLimit(len(q.hooks[e.Org]))
		if waiting > limit {
			continue
		}

		q.waiting[w.ID]++
		if waiting == limit { // Queue this one too, so that later ones are dropped without another warning.
			line := fmt.Sprintf("webhook %s: %d events are waiting, and further ones are dropped: read the objects again",
				w.Name, waiting)
			if err := Log(tx, model.NotificationLogOf(w.OrgID), "", "", line); err != nil {
				return n, err
			}
		}

		// The ID is derived from the webhook and the event, so the same event always gets the same ID. It includes the epoch,
		// which counts restores, because indexes can repeat after a restore.
		cursor := fmt.Sprintf("%d-%d", epoch, e.Version.Index)
		sum := sha256.Sum256([]byte(fmt.Sprintf("%s\x00%s-%d", w.ID, cursor, e.Version.Pos)))
		d := model.Delivery{
			ID:     "msg_" + hex.EncodeToString(sum[:16]),
			OrgID:  w.OrgID,
			HookID: w.ID,
			Kind:   e.Kind,
			Object: e.Object,
			Path:   lookup.EventPath(tx.Untracked(), e),
			Actor:  e.Actor,
			Note:   model.ParseEventNote(e.Note),
			Cursor: cursor,
			Time:   e.Time,
			Next:   tx.Now(),
		}

		if err := state.Put(tx, &d); err != nil {
			return n, err
		}
	}

	return n, nil
}
