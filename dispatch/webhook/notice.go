package webhook

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/textproto"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/notify"
)

// notify makes one attempt to send a message to a notification channel.
func (d *Duty) notify(ctx context.Context, n *notify.Message) (rec model.DeliveryRecord) {
	began := time.Now()
	defer func() { rec.Took = time.Since(began).Milliseconds() }()
	to, err := n.Channel.Target()
	if err != nil {
		rec.Error = err.Error()
		return rec
	}
	rec.URL = to.Shown()
	if to.URL == nil {
		rec.Error = d.mail(ctx, n, to.Mail)
		return rec
	}
	if rec.Status, err = d.cfg.Sender.post(ctx, to, n); err != nil {
		rec.Error = redact(err)
	} else if rec.Status > 299 {
		rec.Error = fmt.Sprintf("status %d", rec.Status)
	}
	return rec
}

// mail sends a mail. It returns an error text for the organization, which omits errors that concern only the
// site.
func (d *Duty) mail(ctx context.Context, n *notify.Message, to []string) string {
	if d.cfg.Mail == nil {
		return "this site has no mail server: ask its administrators to configure one (smtp)"
	}
	subject := n.Organization + ": " + n.Deliveries[0].Object + ": " + n.Deliveries[0].Text
	if len(n.Deliveries) > 1 {
		subject = fmt.Sprintf("%s: %d notices", n.Organization, len(n.Deliveries))
	}
	err := d.cfg.Mail.SendAll(ctx, n.ID, to, subject, noticeText(n)+"\n-- \nid "+n.ID+"\n")
	if err == nil {
		return ""
	}
	var refused *textproto.Error
	if errors.As(err, &refused) {
		return redact(fmt.Errorf("the mail server refused the message: %w", refused))
	}
	d.cfg.Log.Warn("a notice was not sent to the mail server and will be repeated", "notice", n.ID, "error", err)
	return "the site's mail server is not available"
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
	ActionType string `json:"actionType"`
	Object     string `json:"object"`
	Message    string `json:"message"`
}

// post sends a message to a URL. It is not signed, because the URL itself is the secret.
func (s *Sender) post(ctx context.Context, to model.ChannelTarget, n *notify.Message) (status int, err error) {
	body := noticeBody{Text: noticeText(n), ID: n.ID, Organization: n.Organization, Notices: []notice{}}
	for i := range n.Deliveries {
		l := &n.Deliveries[i]
		body.Notices = append(body.Notices, notice{l.ID, l.Time.UTC().Format(time.RFC3339Nano), l.Kind, l.Object, l.Text})
	}
	b, err := json.Marshal(body)
	if err != nil {
		return 0, fmt.Errorf("encode the message: %w", err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, to.URL.String(), bytes.NewReader(b))
	if err != nil {
		return 0, errors.New("invalid address") // err would contain it
	}
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "muster-webhook/1")
	req.Header.Set("webhook-id", n.ID)
	return s.do(req)
}
