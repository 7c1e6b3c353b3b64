package notify

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/base64"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	eventsAtOnce = 2000     // events per commit
	maxEnqueued  = 64 << 10 // bytes of deliveries after which a commit takes no further event
	markEvery    = 50       // after how many indexes without a delivery the mark is written
)

// PrepareWebhook clears the failures of a webhook that was created or updated. If it gets events, it sets the start and
// the signing secret.
func PrepareWebhook(tx *state.Tx, w *model.WebhookRow) error {
	state.Delete[model.WebhookHealth](tx, w.ID)
	if len(w.Document.Events) == 0 {
		w.Since = 0
		return nil
	}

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

	return ensureSecret(w)
}

// ensureSecret sets the signing secret of a webhook that has none.
func ensureSecret(w *model.WebhookRow) error {
	if w.Document.SigningSecret != "" {
		return nil
	}

	var key [32]byte
	if _, err := rand.Read(key[:]); err != nil {
		return fmt.Errorf("make a signing secret: %w", err)
	}

	w.Document.SigningSecret = model.SigningPrefix + base64.StdEncoding.EncodeToString(key[:])
	return nil
}

// webhookNamed returns a webhook of an organization. Error: NotFound.
func webhookNamed(r state.Reader, orgID, name string) (*model.WebhookRow, error) {
	w, ok := state.Find[model.WebhookRow](r, model.ObjectNamed(orgID, name))
	if !ok {
		return nil, model.Errorf(model.NotFound, "webhook %q not found", name)
	}

	return w, nil
}

// StartRun returns the webhook for a run that a user requested, and the webhook-id of the run. It sets a missing
// signing secret. Error: NotFound.
func StartRun(tx *state.Tx, orgID, name string) (row *model.WebhookRow, id string, err error) {
	found, err := webhookNamed(tx, orgID, name)
	if err != nil {
		return nil, "", err
	}

	row, _ = state.Edit[model.WebhookRow](tx, found.ID)
	if row.Document.SigningSecret == "" {
		if err := ensureSecret(row); err != nil {
			return nil, "", err
		}

		row.Version++
		if err := state.Put(tx, row); err != nil {
			return nil, "", err
		}
	}

	var raw [16]byte
	if _, err := rand.Read(raw[:]); err != nil {
		return nil, "", fmt.Errorf("make the id of a run: %w", err)
	}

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

// EnqueueEvents creates the deliveries for the next events, and reports whether there are more. lost is true if events
// were dropped before this function saw them; the organizations with webhooks get a line in their notification logs
// then.
func EnqueueEvents(tx *state.Tx, v *state.View) (more, lost bool, err error) {
	mark, ok := state.Edit[model.EventMark](tx, model.EventMarkKey)
	if !ok {
		mark = &model.EventMark{Epoch: v.Epoch(), Index: v.Index(), Pos: ^uint32(0)} // earlier events are not delivered
		return false, false, state.Put(tx, mark)
	}

	hooks := hooksOf(tx)
	after := state.Version{Index: mark.Index, Pos: mark.Pos}
	if mark.Epoch != v.Epoch() {
		lost = len(hooks) > 0
		after = state.EventsStart(v)
	}

	if len(hooks) == 0 { // no webhook wants events, so skip them
		end := state.EventsEnd(v)
		if mark.Epoch == v.Epoch() && end.Index-mark.Index < 20*markEvery {
			return false, false, nil
		}

		mark.Epoch = v.Epoch()
		mark.Index = end.Index
		mark.Pos = end.Pos
		return false, false, state.Put(tx, mark)
	}

	enqueued := 0
	queues := queues{hooks: hooks, wanting: map[[2]string][]*model.WebhookRow{}, waiting: map[string]int{}}
	match := func(e *state.Event) bool { return len(queues.wantedBy(e)) > 0 }
	found, next, err := state.Events(v, after, eventsAtOnce, match)
	if model.CodeOf(err) == model.Gone {
		lost = len(hooks) > 0
		found, next, err = state.Events(v, state.EventsStart(v), eventsAtOnce, match)
	}

	if err != nil {
		return false, lost, err
	}

	if lost {
		if err := logLostEvents(tx, hooks); err != nil {
			return false, lost, err
		}
	}

	more = len(found) == eventsAtOnce
	for i := range found {
		if i > 0 && tx.Size() > maxEnqueued {
			next = found[i-1].Version
			more = true
			break
		}

		n, err := queues.add(tx, v.Epoch(), &found[i])
		if err != nil {
			return false, lost, err
		}

		enqueued += n
	}

	// Write the mark with each delivery, and otherwise rarely: after a failover the skipped events are read again.
	if enqueued == 0 && !more && !lost && mark.Epoch == v.Epoch() && next.Index-mark.Index < markEvery {
		return false, false, nil
	}

	mark.Epoch = v.Epoch()
	mark.Index = next.Index
	mark.Pos = next.Pos
	return more, lost, state.Put(tx, mark)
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
	orgs := []string{}
	for org := range hooks {
		orgs = append(orgs, org)
	}

	slices.Sort(orgs)
	for _, org := range orgs {
		err := Log(tx, model.NotificationLogOf(org), "", "",
			"webhooks: events were dropped before they could be sent, because there were too many or the cluster was "+
				"restored: read the objects again")
		if err != nil {
			return err
		}
	}

	return nil
}

// queues adds events to the deliveries of webhooks. It is valid in one transaction.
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

// add creates the deliveries of an event, and returns how many webhooks want it.
func (q *queues) add(tx *state.Tx, epoch uint64, e *state.Event) (n int, err error) {
	for _, w := range q.wantedBy(e) {
		if e.Version.Index <= w.Since {
			continue
		}

		n++
		waiting, counted := q.waiting[w.ID]
		if !counted {
			waiting = len(state.Keys[model.Delivery](tx.Untracked(), model.DeliveriesOf(w.ID)))
			q.waiting[w.ID] = waiting
		}

		most := mostWaiting(len(q.hooks[e.Org]))
		if waiting > most {
			continue
		}

		q.waiting[w.ID]++
		if waiting == most { // this one is still taken, so that the next ones are dropped without another line
			line := fmt.Sprintf("webhook %s: %d events are waiting, and further ones are dropped: read the objects again",
				w.Name, waiting)
			if err := Log(tx, model.NotificationLogOf(w.OrgID), "", "", line); err != nil {
				return n, err
			}
		}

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
