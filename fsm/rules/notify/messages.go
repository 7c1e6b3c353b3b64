package notify

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

const (
	maxWaiting   = 1000               // pending deliveries per webhook or channel
	maxWebhooks  = 100                // of an organization that get events
	maxBatch     = 50                 // notices in one message
	disableAfter = 5 * 24 * time.Hour // after the last success
)

// MaxPerWebhook is how many messages are sent to a webhook at once.
const MaxPerWebhook = 2

// mostWaiting returns how many deliveries may wait for each of n webhooks or channels of an organization. They share
// its limit.
func mostWaiting(n int) int { return min(maxWaiting, limits.Default().DeliveriesWaiting/max(n, 1)) }

// retries returns the pauses after failed attempts. After three days in total a message is abandoned.
func retries() []time.Duration {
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
	Webhook      *model.Webhook             // nil: see Channel
	Channel      *model.NotificationChannel // nil: see Webhook
	Deliveries   []model.Delivery           // one event, or notices in the order of their time
	failing      bool                       // the last attempt to reach the target failed
}

// OrgID returns the id of the organization that the message belongs to.
func (m *Message) OrgID() string { return m.Deliveries[0].OrgID }

// DueMessages returns messages to be sent now, and the time until the next one, or 0. Of each webhook there are at most
// as many as may be sent to it at once. Those to webhooks and channels that work come first, then new ones, then the
// oldest. orphaned lists deliveries without a target. The messages of suspended organizations wait.
func DueMessages(r state.Reader) (due []Message, orphaned []string, next time.Duration) {
	waiting := map[string][]*model.Delivery{}
	targets := map[string]*Message{}
	longest := slices.Max(retries())
	for _, d := range state.List[model.Delivery](r, model.AllDeliveries) {
		to, known := targets[d.HookID]
		if !known {
			to = target(r, d.HookID)
			targets[d.HookID] = to
		}

		wait := d.Next.Sub(r.Now())
		switch {
		case to == nil:
			orphaned = append(orphaned, d.ID)
		case lookup.Suspended(r, d.OrgID):
		case wait > 0 && wait < 2*longest: // a longer pause began before the cluster's time was set back
			if next == 0 || wait < next {
				next = wait
			}
		default:
			waiting[d.HookID] = append(waiting[d.HookID], d)
		}
	}

	for id, all := range waiting {
		m := *targets[id]
		if m.Channel != nil {
			m.Deliveries = batch(all)
			h := sha256.New()
			for i := range m.Deliveries {
				_, _ = h.Write([]byte(m.Deliveries[i].ID)) // a hash never returns an error
			}

			m.ID = "msg_" + hex.EncodeToString(h.Sum(nil)[:16])
			due = append(due, m)
			continue
		}

		slices.SortFunc(all, byUrgency)
		for _, d := range all[:min(len(all), MaxPerWebhook)] {
			m.ID = d.ID
			m.Deliveries = []model.Delivery{*d}
			due = append(due, m)
		}
	}

	slices.SortFunc(due, func(a, b Message) int {
		if a.failing != b.failing {
			if a.failing {
				return 1
			}

			return -1
		}

		return byUrgency(&a.Deliveries[0], &b.Deliveries[0])
	})

	return due, orphaned, next
}

// byUrgency sorts deliveries that were not tried yet before others, and then by age.
func byUrgency(a, b *model.Delivery) int {
	return cmp.Or(cmp.Compare(min(a.Attempts, 1), min(b.Attempts, 1)), byAge(a, b))
}

// target returns an empty message to a webhook or channel; nil if it was deleted, is disabled, or has no valid target.
func target(r state.Reader, hookID string) *Message {
	h, failing := state.Get[model.WebhookHealth](r, hookID)
	if failing && h.Disabled {
		return nil
	}

	if w, ok := state.Get[model.WebhookRow](r, hookID); ok && len(w.Document.Events) > 0 {
		return &Message{
			HookID:       hookID,
			Organization: lookup.OrganizationName(r, w.OrgID),
			Webhook:      &w.Document,
			failing:      failing,
		}
	}

	if n, ok := state.Get[model.NotificationRow](r, hookID); ok {
		if _, err := n.Document.Target(); err == nil {
			return &Message{
				HookID:       hookID,
				Organization: lookup.OrganizationName(r, n.OrgID),
				Channel:      &n.Document,
				failing:      failing,
			}
		}
	}

	return nil
}

func byAge(a, b *model.Delivery) int { return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.ID, b.ID)) }

// batch returns the notices that are sent as one message. Those that failed together stay together, since the id of a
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

// RecordAttempt records an attempt to send a message. rec has URL, status, error and duration; jitter is between 0 and
// 1.
func RecordAttempt(tx *state.Tx, m *Message, rec model.DeliveryRecord, jitter float64) error {
	var d *model.Delivery
	pauses := retries()
	for i := range m.Deliveries {
		row, ok := state.Edit[model.Delivery](tx, m.Deliveries[i].ID)
		if !ok { // deleted in the meantime
			continue
		}

		row.Attempts++
		d = row
		if rec.Error == "" || row.Attempts > len(pauses) {
			state.Delete[model.Delivery](tx, row.ID)
			continue
		}

		pause := pauses[row.Attempts-1]
		row.Next = tx.Now().Add(pause + time.Duration(jitter*float64(pause)/4))
		rec.Next = model.FormatTime(row.Next)
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	if d == nil {
		return nil
	}

	rec.ID = m.ID
	rec.Kind = d.Kind
	rec.Object = d.Object
	rec.Attempt = d.Attempts
	if m.Channel != nil {
		rec.Object = fmt.Sprintf("%d notice(s)", len(m.Deliveries))
	}

	if rec.Error == "" {
		state.Delete[model.WebhookHealth](tx, d.HookID)
	} else if err := recordFailure(tx, d, &rec); err != nil {
		return err
	}

	return logAttempt(tx, d.OrgID, d.HookID, rec)
}

func logAttempt(tx *state.Tx, orgID, hookID string, rec model.DeliveryRecord) error {
	b, err := json.Marshal(rec)
	if err != nil {
		return fmt.Errorf("write an attempt to deliver: %w", err)
	}

	return state.AppendLog(tx, model.DeliveryLogOf(orgID, hookID), b)
}

// recordFailure records that a webhook or channel fails, and disables it after several days.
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

// WebhookHealth returns the state of a webhook. Error: NotFound.
func WebhookHealth(r state.Reader, orgID, name string) (Health, error) {
	w, err := webhookNamed(r, orgID, name)
	if err != nil {
		return Health{}, err
	}

	return healthOf(r, w.ID), nil
}

// ChannelHealth returns the state of a notification channel, which is failing if its target is invalid. Error:
// NotFound.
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
