// Package webhook sends events to webhooks and notices to notification channels.
//
// Deliveries run on the leader, and webhook requests are signed according to the Standard Webhooks specification.
// Pending deliveries are stored in the cluster's state, so a new leader continues them. See DESIGN.md.
package webhook

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/egress"
)

// Limits of one attempt.
const (
	sendTimeout = 15 * time.Second
	dialTimeout = 5 * time.Second
	maxDrain    = 64 << 10 // bytes of a response that are read so that the connection can be used again
	maxHeader   = 16 << 10
)

// Sender sends requests to addresses that tenants provide, and protects the site's own network: it resolves
// names itself, checks all their addresses and connects only to those. It follows no redirects and uses no
// proxy. It is safe for concurrent use.
type Sender struct {
	client *http.Client
	dialer *egress.Dialer
}

// NewSender returns a sender that may also connect to private addresses in allow.
func NewSender(allow []netip.Prefix) *Sender {
	s := &Sender{dialer: egress.New(allow, "webhook-allow")}
	s.client = &http.Client{
		Timeout:       sendTimeout,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
		Transport: &http.Transport{
			DialContext:            s.dialer.DialContext,
			TLSHandshakeTimeout:    dialTimeout,
			ResponseHeaderTimeout:  sendTimeout,
			MaxResponseHeaderBytes: maxHeader,
			MaxIdleConns:           64,
			MaxIdleConnsPerHost:    2,
			IdleConnTimeout:        30 * time.Second,
			DisableCompression:     true,
		},
	}

	return s
}

// Close closes idle connections.
func (s *Sender) Close() { s.client.CloseIdleConnections() }

// message is the body of a request, as in Standard Webhooks.
type message struct {
	Type      string      `json:"type"`
	Timestamp string      `json:"timestamp"`
	Data      messageData `json:"data"`
}

type messageData struct {
	Cursor       string `json:"cursor"`
	Organization string `json:"organization"`
	Object       string `json:"object"`
	Actor        string `json:"actor"`
	Path         string `json:"path,omitempty"`
	model.EventNote
}

// newDeliveryRequest returns the signed request that delivers the event in m to its webhook. The JSON body only names
// the changed object, which the receiver can then read through the API.
func newDeliveryRequest(ctx context.Context, m *notify.Message, now time.Time) (*http.Request, error) {
	d := &m.Deliveries[0]
	body, err := json.Marshal(message{
		Type:      d.Kind,
		Timestamp: d.Time.UTC().Format(time.RFC3339Nano),
		Data: messageData{
			Cursor:       d.Cursor,
			Organization: m.Organization,
			Object:       d.Object,
			Actor:        d.Actor,
			Path:         d.Path,
			EventNote:    d.Note,
		},
	})
	if err != nil {
		return nil, fmt.Errorf("encode the message: %w", err)
	}

	req, err := newSignedRequest(ctx, m.Webhook, m.ID, body, now)
	if err != nil {
		return nil, err
	}

	// The body is ours, so override the webhook's custom values for these headers.
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("User-Agent", "muster-webhook/1")
	return req, nil
}

// Sign returns the value of the header webhook-signature.
func Sign(key []byte, id, timestamp string, body []byte) string {
	mac := hmac.New(sha256.New, key)
	_, _ = io.WriteString(mac, id+"."+timestamp+".") // a hash never fails
	_, _ = mac.Write(body)
	return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
}

// targetURL assembles the URL of a webhook from its protocol, server name, port and path. The query string may contain
// secrets, so it is only included if withQuery is true. Pass false for a URL that is shown or logged.
func targetURL(w *model.Webhook, withQuery bool) string {
	u := url.URL{Scheme: strings.ToLower(w.Protocol), Host: w.ServerName, Path: w.Path}
	if path, query, ok := strings.Cut(w.Path, "?"); ok {
		u.Path = path
		u.RawQuery = query
	}

	// An IPv6 address needs brackets in a URL.
	if strings.Contains(w.ServerName, ":") && !strings.HasPrefix(w.ServerName, "[") {
		if _, err := netip.ParseAddr(w.ServerName); err == nil {
			u.Host = "[" + w.ServerName + "]"
		}
	}

	if w.Port != nil {
		u.Host = net.JoinHostPort(strings.Trim(u.Host, "[]"), strconv.Itoa(*w.Port))
	}

	if !withQuery {
		u.RawQuery = ""
		return u.String()
	}

	if len(w.Parameters) > 0 {
		q := u.Query()
		for _, p := range w.Parameters {
			q.Add(p.Name, p.Value)
		}

		u.RawQuery = q.Encode()
	}

	return u.String()
}

// Send makes one attempt at a delivery and returns its record. A status of 200 to 299 means success.
func (s *Sender) Send(ctx context.Context, m *notify.Message, now time.Time) model.DeliveryRecord {
	rec := model.DeliveryRecord{URL: targetURL(m.Webhook, false)}
	start := time.Now()
	status, err := s.postDelivery(ctx, m, now)
	rec.Status = status
	rec.Took = time.Since(start).Milliseconds()
	switch {
	case err != nil:
		rec.Error = redact(err)
	case rec.Status >= 300 && rec.Status < 400:
		rec.Error = fmt.Sprintf("status %d; redirects are not followed", rec.Status)
	case rec.Status > 299:
		rec.Error = fmt.Sprintf("status %d", rec.Status)
	}

	return rec
}

func (s *Sender) postDelivery(ctx context.Context, m *notify.Message, now time.Time) (status int, err error) {
	req, err := newDeliveryRequest(ctx, m, now)
	if err != nil {
		return 0, err
	}

	return s.do(req)
}

func (s *Sender) do(req *http.Request) (status int, err error) {
	resp, err := s.client.Do(req)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()                                         //nolint:errcheck // read only
	_, _ = io.Copy(io.Discard, io.LimitReader(resp.Body, maxDrain)) // only the status is used
	return resp.StatusCode, nil
}

// redact returns the text of an error without the URL of the request, which may contain secrets.
func redact(err error) string {
	var e *url.Error
	if errors.As(err, &e) {
		err = e.Err
	}

	text := err.Error()
	if errors.Is(err, context.DeadlineExceeded) {
		text = "no response in time"
	}

	if len(text) > 300 {
		text = strings.ToValidUTF8(text[:300], "")
	}

	return text
}
