package notify

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

const (
	maxWaiting   = 1000               // pending deliveries per webhook or channel
	maxWebhooks  = 100                // webhooks per organization that receive events
	maxBatch     = 50                 // notices in one message
	disableAfter = 5 * 24 * time.Hour // after the last success
)

// MaxPerWebhook is how many messages are sent to a webhook at once.
const MaxPerWebhook = 2

// queueLimit returns how many deliveries may wait for each of n webhooks or channels of an organization. They share
// its limit.
func queueLimit(n int) int { return min(maxWaiting, limits.Default().DeliveriesWaiting/max(n, 1)) }

// retryDelays returns the pauses after failed attempts. After three days in total a message is abandoned.
func retryDelays() []time.Duration {
	return []time.Duration{
		5 * time.Second, 30 * time.Second, 2 * time.Minute, 10 * time.Minute, 30 * time.Minute, time.Hour,
		3 * time.Hour, 6 * time.Hour, 12 * time.Hour, 24 * time.Hour, 24 * time.Hour,
	}
}

// Message is sent to a webhook or a notification channel in one request.
type Message struct {
	ID           string // the same for each attempt
	Organization string
	HookID       string
	OwnedBy      model.Actor                // the sender must check that this actor may still receive the message
	Webhook      *model.Webhook             // nil: see Channel
	Channel      *model.NotificationChannel // nil: see Webhook
	Deliveries   []model.Delivery           // one event, or notices in the order of their time
	failing      bool                       // the last attempt to reach the target failed

	// IsUserOrganization is set if an ordinary user created the organization, and so chose its name.
	IsUserOrganization bool
}

// OrgID returns the id of the organization that the message belongs to.
func (m *Message) OrgID() string { return m.Deliveries[0].OrgID }

// DeliveryWork is the name under which a panics.Guard postpones a webhook or channel. DueMessages omits its messages.
const DeliveryWork = "deliver"

// DueMessages returns the messages that should be sent to webhooks and notification channels now, most urgent first. A
// message carries deliveries, each of which is one queued event or notice. A webhook gets at most MaxPerWebhook
// messages with one event each, and a channel gets one message with a batch of notices. Deliveries of suspended
// organizations are held back.
//
// orphaned lists the deliveries whose webhook or channel was deleted or disabled or is invalid. next is the time until
// the earliest delivery that is not due yet, or 0 if there is none.
func DueMessages(r state.Reader) (due []Message, orphaned []string, next time.Duration) {
	ready := map[string][]*model.Delivery{} // by webhook or channel
	targets := map[string]*Message{}
	longest := slices.Max(retryDelays())
	guard := state.Committed(r).Guard()
	for _, d := range state.List[model.Delivery](r, model.AllDeliveries) {
		guard.Visit(DeliveryWork, d.HookID, func() {
			to, known := targets[d.HookID]
			if !known {
				to = target(r, d.HookID)
				targets[d.HookID] = to
			}

			// A wait far beyond the longest retry delay means that the cluster's time was set back, so it is ignored.
			wait := d.Next.Sub(r.Now())
			switch {
			case to == nil:
				orphaned = append(orphaned, d.ID)
			case lookup.Suspended(r, d.OrgID):
			case wait > 0 && wait < 2*longest:
				if next == 0 || wait < next {
					next = wait
				}
			default:
				ready[d.HookID] = append(ready[d.HookID], d)
			}
		})
	}

	for id, deliveries := range ready {
		guard.Visit(DeliveryWork, id, func() { due = appendMessages(due, *targets[id], deliveries) })
	}

	slices.SortFunc(due, byPriority)
	return due, orphaned, next
}

// appendMessages appends the messages for one target's due deliveries to due. m is an empty message to that target.
func appendMessages(due []Message, m Message, deliveries []*model.Delivery) []Message {
	if m.Channel != nil {
		// Derive the ID from the notices, so that every attempt to send this batch has the same ID.
		m.Deliveries = batch(deliveries)
		h := sha256.New()
		for i := range m.Deliveries {
			_, _ = h.Write([]byte(m.Deliveries[i].ID)) // a hash never returns an error
		}

		m.ID = "msg_" + hex.EncodeToString(h.Sum(nil)[:16])
		return append(due, m)
	}

	slices.SortFunc(deliveries, byUrgency)
	for _, d := range deliveries[:min(len(deliveries), MaxPerWebhook)] {
		m.ID = d.ID
		m.Deliveries = []model.Delivery{*d}
		due = append(due, m)
	}

	return due
}

// byPriority sorts messages to working targets before messages to failing ones, and then by urgency.
func byPriority(a, b Message) int {
	switch {
	case a.failing == b.failing:
		return byUrgency(&a.Deliveries[0], &b.Deliveries[0])
	case a.failing:
		return 1
	default:
		return -1
	}
}

// byUrgency sorts deliveries that were not tried yet before others, and then by age.
func byUrgency(a, b *model.Delivery) int {
	return cmp.Or(cmp.Compare(min(a.Attempts, 1), min(b.Attempts, 1)), byAge(a, b))
}

// target returns a message without deliveries that is addressed to the webhook or notification channel with the given
// ID. It returns nil if nothing can be sent there: the target was deleted or disabled, the webhook subscribes to no
// events, or the channel's address is invalid.
func target(r state.Reader, hookID string) *Message {
	// A target has a health row only while its deliveries fail.
	h, failing := state.Get[model.WebhookHealth](r, hookID)
	if failing && h.Disabled {
		return nil
	}

	if w, ok := state.Get[model.WebhookRow](r, hookID); ok && len(w.Document.Events) > 0 {
		return &Message{
			HookID:       hookID,
			Organization: lookup.OrganizationName(r, w.OrgID),
			Webhook:      &w.Document,
			OwnedBy:      w.OwnedBy,
			failing:      failing,

			IsUserOrganization: lookup.IsUserOrganization(r, w.OrgID),
		}
	}

	if n, ok := state.Get[model.NotificationRow](r, hookID); ok {
		if _, err := n.Document.Target(); err == nil {
			return &Message{
				HookID:       hookID,
				Organization: lookup.OrganizationName(r, n.OrgID),
				Channel:      &n.Document,
				OwnedBy:      n.OwnedBy,
				failing:      failing,

				IsUserOrganization: lookup.IsUserOrganization(r, n.OrgID),
			}
		}
	}

	return nil
}

func byAge(a, b *model.Delivery) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID)) }

// batch returns the notices that are sent as one message. Those that failed together stay together, because the ID of a
// message depends on its notices.
func batch(all []*model.Delivery) []model.Delivery {
	slices.SortFunc(all, byAge)
	first := all[0]
	var out []model.Delivery
	for _, d := range all {
		if len(out) < maxBatch && d.Attempts == first.Attempts && (first.Attempts == 0 || d.Next.Equal(first.Next)) {
			out = append(out, *d)
		}
	}

	return out
}

// DeleteDeliveries deletes deliveries without a target.
func DeleteDeliveries(tx *state.Tx, ids []string) {
	for _, id := range ids {
		state.Delete[model.Delivery](tx, id)
	}
}

// RecordAttempt stores the outcome of an attempt to send m to a webhook or notification channel. Each of m's deliveries
// is one queued event or notice. The caller sets the URL, status, error and duration in rec; an empty error means
// success. The message's deliveries are deleted if the attempt succeeded or was the last one, and rescheduled
// otherwise. jitter, from 0 to 1, lengthens the retry delay by up to a quarter. RecordAttempt also updates the target's
// health and appends rec to its delivery log. It does nothing if all deliveries were deleted in the meantime.
func RecordAttempt(tx *state.Tx, m *Message, rec model.DeliveryRecord, jitter float64) error {
	var last *model.Delivery // the last one that still exists, which represents the message in the log
	delays := retryDelays()
	for i := range m.Deliveries {
		row, ok := state.Edit[model.Delivery](tx, m.Deliveries[i].ID)
		if !ok { // deleted in the meantime
			continue
		}

		row.Attempts++
		last = row
		if rec.Error == "" || row.Attempts > len(delays) {
			state.Delete[model.Delivery](tx, row.ID)
			continue
		}

		delay := delays[row.Attempts-1]
		row.Next = tx.Now().Add(delay + time.Duration(jitter*float64(delay)/4))
		rec.Next = model.FormatTime(row.Next)
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	if last == nil {
		return nil
	}

	rec.ID = m.ID
	rec.Kind = last.Kind
	rec.Object = last.Object
	rec.Attempt = last.Attempts
	if m.Channel != nil {
		rec.Object = model.Quantity(len(m.Deliveries), "notice")
	}

	// The health row exists only while the target is failing.
	if rec.Error == "" {
		state.Delete[model.WebhookHealth](tx, last.HookID)
	} else if err := recordFailure(tx, last, &rec); err != nil {
		return err
	}

	return logAttempt(tx, last.OrgID, last.HookID, rec)
}

func logAttempt(tx *state.Tx, orgID, hookID string, rec model.DeliveryRecord) error {
	return state.AppendLog(tx, model.DeliveryLogOf(orgID, hookID), model.ToJSON(rec))
}

// recordFailure marks a webhook or channel as failing, and disables it once it has been failing for disableAfter. It
// writes a line to the organization's notification log when it does so, and when a message has used up its attempts.
func recordFailure(tx *state.Tx, d *model.Delivery, rec *model.DeliveryRecord) error {
	if rec.Next == "" {
		if err := logHook(tx, d, fmt.Sprintf("%s of %s was abandoned after %d attempts: %s",
			rec.Kind, rec.Object, rec.Attempt, rec.Error)); err != nil {
			return err
		}
	}

	h, ok := state.Edit[model.WebhookHealth](tx, d.HookID)
	if !ok {
		h = &model.WebhookHealth{HookID: d.HookID, OrgID: d.OrgID, Since: tx.Now()}
	}

	h.Error = rec.Error
	if !h.Disabled && lookup.LimitPassed(tx.Untracked(), d.OrgID, h.Since, disableAfter, tx.Now()) {
		h.Disabled = true
		if err := logHook(tx, d,
			fmt.Sprintf("it is disabled, because it failed for %d days (%s): update it to enable it again",
				int(disableAfter/(24*time.Hour)), h.Error)); err != nil {
			return err
		}
	}

	return state.Put(tx, h)
}

// logHook appends a line about a webhook or channel to the organization's notification log.
func logHook(tx *state.Tx, d *model.Delivery, text string) error {
	name := "webhook " + d.HookID
	if n, ok := state.Get[model.NotificationRow](tx.Untracked(), d.HookID); ok {
		name = "channel " + n.Name
	} else if w, ok := state.Get[model.WebhookRow](tx.Untracked(), d.HookID); ok {
		name = "webhook " + w.Name
	}

	return Log(tx, model.NotificationLogOf(d.OrgID), "", "", name+": "+text)
}

// Health is the state of a webhook or channel.
type Health struct {
	HookID  string
	Waiting int                  // pending deliveries
	Failing *model.WebhookHealth // nil: the last attempt succeeded
}

// WebhookHealth returns the delivery state of a webhook, or a NotFound error if there is no such webhook.
func WebhookHealth(r state.Reader, orgID, name string) (Health, error) {
	w, err := webhookNamed(r, orgID, name)
	if err != nil {
		return Health{}, err
	}

	return healthOf(r, w.ID), nil
}

// ChannelHealth returns the state of a notification channel, which is failing if its target is invalid. It can return a
// NotFound error.
func ChannelHealth(r state.Reader, orgID, name string) (Health, error) {
	n, err := channelNamed(r, orgID, name)
	if err != nil {
		return Health{}, err
	}

	h := healthOf(r, n.ID)
	if _, bad := n.Document.Target(); bad != nil && h.Failing == nil {
		h.Failing = &model.WebhookHealth{HookID: n.ID, OrgID: n.OrgID, Error: model.PlainText(bad.Error())}
	}

	return h, nil
}

func healthOf(r state.Reader, hookID string) Health {
	failing, _ := state.Get[model.WebhookHealth](r, hookID)
	return Health{
		HookID:  hookID,
		Waiting: len(state.Keys[model.Delivery](r, model.DeliveriesOf(hookID))),
		Failing: failing,
	}
}
