package notify

import (
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const (
	noticeDelay = 3 * time.Second // how long a notice waits for others, to be sent together
	noticeText  = 500             // bytes per notice

	// maxChannels limits an organization's channels. A notice is queued for each of them in the commit that causes it,
	// which must not become too large.
	maxChannels = 50
)

// Organization queues a notice for each of an organization's notification channels that subscribes to the action type.
// object names what the notice is about.
func Organization(tx *state.Tx, action, orgID, object, text string) error {
	r := tx.Untracked()
	for _, n := range state.List[model.NotificationRow](r, model.ObjectsOf(orgID)) {
		if !n.Document.Wants(action) || target(r, n.ID) == nil {
			continue
		}

		if err := putNotice(tx, n, action, object, text, noticeDelay); err != nil {
			return err
		}
	}

	return nil
}

// putNotice queues a notice for the channel n, to be sent after the delay hold. When the channel's queue reaches its
// limit, the notice is replaced with a warning that notices are being dropped, which is also logged. Later notices are
// dropped silently until the queue has room again.
func putNotice(tx *state.Tx, n *model.NotificationRow, action, object, text string, hold time.Duration) error {
	// These reads are untracked, so that concurrent notices don't conflict. The organization's channels share one limit.
	waiting := len(state.Keys[model.Delivery](tx.Untracked(), model.DeliveriesOf(n.ID)))
	limit := queueLimit(len(state.Keys[model.NotificationRow](tx.Untracked(), model.ObjectsOf(n.OrgID))))
	if waiting > limit {
		return nil
	}

	d := model.Delivery{
		ID:     "msg_" + model.NewID(),
		OrgID:  n.OrgID,
		HookID: n.ID,
		Kind:   action,
		Object: object,
		Text:   model.CutText(model.PlainText(text), noticeText),
		Time:   tx.Now(),
		Next:   tx.Now().Add(hold),
	}

	if waiting == limit {
		// The last free place in the queue goes to the warning.
		d.Text = fmt.Sprintf("%d notices are waiting, and further ones are dropped: see {O}/notification/", waiting)
		if err := Log(tx, model.NotificationLogOf(n.OrgID), "", "",
			fmt.Sprintf("channel %s: %d notices are waiting, and further ones are dropped", n.Name, waiting)); err != nil {
			return err
		}
	}

	return state.Put(tx, &d)
}

// PrepareChannel clears the failures of a channel that was created or updated. It returns a Conflict error if the
// organization can't have another channel.
func PrepareChannel(tx *state.Tx, n *model.NotificationRow) error {
	channels := state.Keys[model.NotificationRow](tx, model.ObjectsOf(n.OrgID))
	if len(channels) >= maxChannels && !slices.Contains(channels, n.ID) {
		return model.Errorf(model.Conflict,
			"the organization already has %d notifications, which is the maximum: delete or combine some", len(channels))
	}

	state.Delete[model.WebhookHealth](tx, n.ID)
	return nil
}

// TestChannel sends a test notice to a channel, which also enables a disabled one. It can return a NotFound error, or a
// Conflict error if it has no valid target.
func TestChannel(tx *state.Tx, orgID, name string) error {
	n, err := channelNamed(tx, orgID, name)
	if err != nil {
		return err
	}

	if _, err := n.Document.Target(); err != nil {
		return err
	}

	state.Delete[model.WebhookHealth](tx, n.ID)
	return putNotice(tx, n, model.NoticeTest, "channel "+n.Name, "this is a test of the notification channel "+n.Name, 0)
}

// channelNamed returns an organization's notification channel by name, or a NotFound error.
func channelNamed(r state.Reader, orgID, name string) (*model.NotificationRow, error) {
	n, ok := state.Find[model.NotificationRow](r, model.ObjectNamed(orgID, name))
	if !ok {
		return nil, model.Errorf(model.NotFound, "notification channel %q not found", name)
	}

	return n, nil
}

// Problem records a failure in an organization's logs, and sends it to the notification channels. object names what has
// failed.
func Problem(tx *state.Tx, orgID, object, text string) error {
	if err := Log(tx, model.OtherLogOf(orgID), "", "", text); err != nil {
		return err
	}

	if err := Log(tx, model.NotificationLogOf(orgID), "", "", text); err != nil {
		return err
	}

	return Organization(tx, model.NoticeError, orgID, object, text)
}
