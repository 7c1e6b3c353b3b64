package webhook

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/textproto"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// notify makes one attempt to send a batch of notices to a notification channel, by mail or by HTTP POST. The returned
// record has an Error if the attempt failed.
func (d *Duty) notify(ctx context.Context, n *notify.Message) (rec model.DeliveryRecord) {
	start := time.Now()
	defer func() { rec.Took = time.Since(start).Milliseconds() }()

	to, err := n.Channel.Target()
	if err != nil {
		rec.Error = err.Error()
		return rec
	}

	rec.URL = to.Shown()
	if to.URL == nil {
		d.mail(ctx, n, to, &rec)
		return rec
	}

	if rec.Status, err = d.senderFor(n).post(ctx, to, n); err != nil {
		rec.Error = redact(err)
	} else if rec.Status > 299 {
		rec.Error = fmt.Sprintf("status %d", rec.Status)
	}

	return rec
}

// consentText returns the only mail that an address receives before its owner has agreed to get notices. It includes
// the organization's name only if a cluster administrator chose it, because a stranger could make the name a message.
func consentText(msg *notify.Message, code string) string {
	sender := fmt.Sprintf("The organization %q", msg.Organization)
	if msg.IsUserOrganization {
		sender = "An organization"
	}

	return sender + " of Muster wants to send notices about its machines to this address.\n\n" +
		"If you want them, send this code to the person who manages its notification channels:\n\n  " + code + "\n\n" +
		"Otherwise do nothing: you will get no notices.\n"
}

// mail sends a batch of notices to a notification channel whose target is a list of mail addresses. Only addresses
// whose owners have agreed get the notices, and the others are asked for their consent. The mails are counted against
// the organization's quota first, and unsent ones are refunded afterwards.
//
// The outcome is written to rec. The organization can read rec, so details about the operator's mail server go only to
// the log.
func (d *Duty) mail(ctx context.Context, msg *notify.Message, to model.ChannelTarget, rec *model.DeliveryRecord) {
	if d.cfg.Mail == nil {
		rec.Error = "this site has no mail server: ask its administrators to configure one (smtp)"
		return
	}

	var mailing notify.Mailing
	err := d.cfg.Store.Update(ctx, func(tx *state.Tx) (err error) {
		tx.SetActor("notifications")
		mailing, err = notify.BeginMailing(tx, msg.OrgID(), to)
		return err
	})
	if err != nil {
		rec.Error = "the mail could not be counted in the quota"

		// The quota is used up, which the organization may be told.
		if model.CodeOf(err) == model.Conflict {
			rec.Error = err.Error()
		}

		return
	}

	consentHint := fmt.Sprintf(
		`%d of %d address(es) have not agreed: add the code that each gets by mail to "codes" in the channel's value`,
		len(to.Mail)-len(mailing.Agreed), len(to.Mail))
	unsent, err := d.sendMailing(ctx, msg, mailing)
	switch refused, ok := errors.AsType[*textproto.Error](err); {
	case ok:
		rec.Error = redact(fmt.Errorf("the mail server refused the message: %w", refused))
	case err != nil:
		d.cfg.Log.Warn("a notice was not sent to the mail server and will be repeated", "notice", msg.ID, "error", err)
		rec.Error = "the site's mail server is not available"
	case len(mailing.Agreed) == 0:
		rec.Error = consentHint
	case len(mailing.Agreed) < len(to.Mail): // not an error: a retry would mail the others again
		// URL is the record's description of the target, so the hint is shown there.
		rec.URL = "mail; " + consentHint
	}

	if unsent.Count() > 0 {
		// If the refund fails, the mails stay counted, which errs on the safe side.
		_ = d.cfg.Store.Update(ctx, func(tx *state.Tx) error { return notify.CancelMailing(tx, msg.OrgID(), unsent) })
	}
}

// sendMailing sends a consent request to each address in m.Ask, and then one mail with the notices to m.Agreed. If the
// mail server is unavailable, it stops and returns the mails that were not sent, so that the caller can refund them.
// Mails that the server refuses count as sent. A refused consent request is only returned as an error if there is
// nobody to send the notices to.
func (d *Duty) sendMailing(
	ctx context.Context, msg *notify.Message, m notify.Mailing,
) (unsent notify.Mailing, err error) {
	isRefusal := func(err error) bool { return errors.As(err, new(*textproto.Error)) }
	for ; len(m.Ask) > 0; m.Ask = m.Ask[1:] {
		// The id is empty because each consent request is a new mail, not a repeat of an earlier one.
		failed := d.cfg.Mail.SendAll(ctx, "", []string{m.Ask[0].Address}, "Do you want notices from Muster?",
			consentText(msg, m.Ask[0].Code))
		if failed != nil && !isRefusal(failed) {
			return m, failed
		}

		err = cmp.Or(err, failed)
	}

	if len(m.Agreed) == 0 {
		return notify.Mailing{}, err
	}

	subject := msg.Organization + ": " + msg.Deliveries[0].Object + ": " + msg.Deliveries[0].Text
	if len(msg.Deliveries) > 1 {
		subject = fmt.Sprintf("%s: %d notices", msg.Organization, len(msg.Deliveries))
	}

	err = d.cfg.Mail.SendAll(ctx, msg.ID, m.Agreed, subject, noticeText(msg)+"\n-- \nid "+msg.ID+"\n")
	if err != nil && !isRefusal(err) {
		return m, err
	}

	return notify.Mailing{}, err
}

// chatText escapes text for Slack, Mattermost, Rocket.Chat and Google Chat, so that it cannot mention people or hide a
// link behind a label. These services have no common way to escape "@" and "](", so a zero-width space breaks them up.
func chatText(text string) string {
	return strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", "@", "@\u200b", "](",
		"]\u200b(", "![", "!\u200b[").Replace(text)
}

// noticeText returns one line for each notice.
func noticeText(n *notify.Message) string {
	var b strings.Builder
	for i := range n.Deliveries {
		l := &n.Deliveries[i]
		fmt.Fprintf(&b, "%s %s: %s\n", l.Time.UTC().Format(time.RFC3339), l.Object, l.Text)
	}

	return b.String()
}

// noticeBody is the JSON body of a message to a channel. Chat servers display Text.
type noticeBody struct {
	Text         string   `json:"text"`
	ID           string   `json:"id"`
	Organization string   `json:"organization"`
	Notices      []notice `json:"notices"`
}

type notice struct {
	ID         string `json:"id"`
	Timestamp  string `json:"timestamp"`
	Event      string `json:"event"`
	ActionType string `json:"actionType"`
	Object     string `json:"object"`
	Message    string `json:"message"`
}

// post sends a message to a URL. It is not signed, because the URL itself is the secret.
func (s *Sender) post(ctx context.Context, to model.ChannelTarget, n *notify.Message) (status int, err error) {
	body := noticeBody{Text: chatText(noticeText(n)), ID: n.ID, Organization: n.Organization, Notices: []notice{}}
	for i := range n.Deliveries {
		l := &n.Deliveries[i]
		event, _ := model.FindNoticeEvent(l.Kind) // a test is not among the events
		body.Notices = append(body.Notices, notice{
			ID:         l.ID,
			Timestamp:  l.Time.UTC().Format(time.RFC3339Nano),
			Event:      event.Name,
			ActionType: l.Kind,
			Object:     l.Object,
			Message:    l.Text,
		})
	}

	b := model.ToJSON(body)
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to.URL.String(), bytes.NewReader(b))
	if err != nil {
		return 0, errors.New("invalid address") // err would contain it
	}

	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "muster-webhook/1")
	req.Header.Set("webhook-id", n.ID)
	return s.do(req)
}
