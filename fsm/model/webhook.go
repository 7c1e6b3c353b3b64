package model

import (
	"encoding/base64"
	"fmt"
	"regexp"
	"strings"
	"time"
)

// EventWebhooks is the range of all webhooks with events.
const EventWebhooks = "events"

// maxWebhookEvents is the maximum number of patterns of a webhook.
const maxWebhookEvents = 50

// Format of signing secrets (Standard Webhooks).
const (
	SigningPrefix = "whsec_"
	minSigningKey = 24 // bytes
	maxSigningKey = 64
)

func (w *Webhook) validateEvents(c *checker) {
	if len(w.Events) > maxWebhookEvents {
		c.failAt("events", "events: there are %d patterns: specify at most %d, or *", len(w.Events), maxWebhookEvents)
	}

	kind := regexp.MustCompile(`^(\*|[a-z]+\.(\*|created|updated|deleted))$`)
	for i, e := range w.Events {
		if !kind.MatchString(e) {
			c.failAt(ItemPath("events", i),
				"events: %q is not a kind of event: use a pattern such as host.created, host.* or *", e)
		}
	}

	if len(w.Events) > 0 && w.Method == "GET" {
		c.failAt("method", "method is GET: events are sent by POST or PUT")
	}

	if w.SigningSecret != "" {
		if _, err := w.SigningKey(); err != nil {
			c.failAt("signingSecret", "signingSecret: %v", err)
		}
	}
}

// SigningKey returns the key in the signing secret.
func (w *Webhook) SigningKey() ([]byte, error) {
	text, ok := strings.CutPrefix(w.SigningSecret, SigningPrefix)
	key, err := base64.StdEncoding.DecodeString(text)
	if !ok || err != nil || len(key) < minSigningKey || len(key) > maxSigningKey {
		return nil, fmt.Errorf("specify %s and %d to %d bytes in base64, or omit it to have one generated",
			SigningPrefix, minSigningKey, maxSigningKey)
	}

	return key, nil
}

// GetsEvents reports whether events of the organization are sent to the webhook.
func (w Webhook) GetsEvents() bool { return len(w.Events) > 0 }

// Wants reports whether the webhook gets events of a kind.
func (w *Webhook) Wants(kind string) bool {
	noun, _, _ := strings.Cut(kind, ".")
	for _, e := range w.Events {
		if e == "*" || e == kind || e == noun+".*" {
			return !w.Paused
		}
	}

	return false
}

// Delivery is the row of an event for a webhook, or a notice for a notification channel, until it is delivered or
// abandoned.
type Delivery struct {
	ID       string    `json:"id"` // webhook-id of all attempts
	OrgID    string    `json:"orgId"`
	HookID   string    `json:"hookId"`
	Kind     string    `json:"kind"`
	Object   string    `json:"object"`
	Actor    string    `json:"actor,omitempty"`
	Path     string    `json:"path,omitempty"`
	Note     EventNote `json:"note,omitzero"`
	Cursor   string    `json:"cursor"` // epoch and index of the event
	Time     time.Time `json:"time"`   // time of the event
	Attempts int       `json:"attempts,omitempty"`
	Next     time.Time `json:"next"` // time of the next attempt
	// Text is the text of a notice. For a notice, Kind is an action type and Object is a human-readable name.
	Text string `json:"text,omitempty"`
}

// Table names the table of deliveries.
func (*Delivery) Table() string { return "delivery" }

// Key returns the delivery's id.
func (d *Delivery) Key() string { return d.ID }

// Ranges lists the delivery among all deliveries and under its webhook or channel.
func (d *Delivery) Ranges() []string { return []string{AllDeliveries, DeliveriesOf(d.HookID)} }

// Parent returns none: the webhook may be deleted earlier.
func (*Delivery) Parent() (table, key string) { return "", "" }

// AllDeliveries is the range of all pending deliveries.
const AllDeliveries = "all"

// DeliveriesOf returns the range of the pending deliveries to a webhook or channel.
func DeliveriesOf(hookID string) string { return ObjectsOf(hookID) }

// WebhookHealth is the row of a webhook or notification channel that fails, from the first failure to the next success.
type WebhookHealth struct {
	HookID   string    `json:"hookId"`
	OrgID    string    `json:"orgId"`
	Since    time.Time `json:"since"`              // time of the first failure
	Disabled bool      `json:"disabled,omitempty"` // it failed for too long, and is disabled until it is updated
	Error    string    `json:"error"`              // error from the last failure
}

// Table names the table.
func (*WebhookHealth) Table() string { return "webhookhealth" }

// Key returns the webhook's id.
func (h *WebhookHealth) Key() string { return h.HookID }

// Ranges returns none.
func (*WebhookHealth) Ranges() []string { return nil }

// Parent returns none: the row may outlive the webhook.
func (*WebhookHealth) Parent() (table, key string) { return "", "" }

// EventMark records the last event that was processed for webhooks and logs. There is one row.
type EventMark struct {
	Epoch uint64 `json:"epoch"`
	Index uint64 `json:"index"`
	Pos   uint32 `json:"pos"`
}

// Table names the table of the mark.
func (*EventMark) Table() string { return "eventmark" }

// Key returns the key of the only row.
func (*EventMark) Key() string { return EventMarkKey }

// Ranges returns none.
func (*EventMark) Ranges() []string { return nil }

// Parent returns none.
func (*EventMark) Parent() (table, key string) { return "", "" }

// EventMarkKey is the key of the only row.
const EventMarkKey = "webhooks"

// DeliveryRecord is the log record of one attempt to deliver to a webhook.
type DeliveryRecord struct {
	ID      string `json:"id"`
	Kind    string `json:"kind"`
	Object  string `json:"object"`
	URL     string `json:"url"`              // without parameters
	Attempt int    `json:"attempt"`          // from 1
	Status  int    `json:"status,omitempty"` // HTTP status of the response; 0 if there was none
	Error   string `json:"error,omitempty"`  // "": delivered
	Took    int64  `json:"tookMs"`
	Next    string `json:"next,omitempty"` // time of the next attempt; "": none
}

// DeliveryRun is the kind that is logged for a call that a user requested. Other deliveries are logged with the kind of
// their event.
const DeliveryRun = "run"

// WebhookResult is the result of running a webhook (contract section 3.7).
type WebhookResult struct {
	ReturnCode int              `json:"returnCode"` // status of the last response
	Properties []PropertyResult `json:"properties"` // values in the order of the webhook's properties
}

// PropertyResult is a value from a response: null if there is none, a list if there are several.
type PropertyResult struct {
	Name  string `json:"name"`
	Value any    `json:"value"` // what was found in the response
}
