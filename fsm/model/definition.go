package model

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
)

// Pair is a header or parameter of a webhook.
type Pair struct {
	Name   string `json:"name"`
	Value  string `json:"value"`  // value of the header or parameter
	Secret bool   `json:"secret"` // the value is masked for callers who may not see secrets
}

// JSONProperty extracts a value from a webhook's response.
type JSONProperty struct {
	Name     string `json:"name"`
	JSONPath string `json:"jsonPath"` // where the value is in the response
}

// Webhook is an HTTP request that Muster sends on demand or when events occur (contract section 3.7).
type Webhook struct {
	UUID         string `json:"uuid,omitempty"`
	Version      int    `json:"version,omitempty"`
	Name         string `json:"name"`
	Description  string `json:"description"`
	Organization string `json:"organization"`
	// Method is the HTTP method.
	Method   string `json:"method" enum:"GET,POST,PUT"`
	Protocol string `json:"protocol" enum:"HTTP,HTTPS"` // scheme of the URL
	// ServerName is the host name or IP address of the server.
	ServerName string `json:"serverName"`
	// Port is the server's port, or null for the protocol's default port.
	Port *int `json:"port"`
	// Path is the path of the URL.
	Path                 string `json:"path"`
	AuthenticationMethod string `json:"authenticationMethod" enum:"BASIC_AUTH,NO_AUTH"` // how it logs in
	// Username is the user name for BASIC_AUTH.
	Username string `json:"username"`
	Token    string `json:"token" secret:"true"` // password for BASIC_AUTH; secret
	// Body is the request body.
	Body string `json:"body"`
	// Headers are the request headers.
	Headers []Pair `json:"headers"`
	// Parameters are the query parameters.
	Parameters []Pair `json:"parameters"`
	// Properties are the values to extract from the response.
	Properties []JSONProperty `json:"properties"`
	// Events are the kinds of events that the webhook gets: host.created, host.*, *. Not in the contract.
	Events []string `json:"events,omitempty"`
	// SigningSecret signs the events (Standard Webhooks): whsec_ and base64. The server generates it if it is
	// missing. Secret; not in the contract.
	SigningSecret string `json:"signingSecret,omitempty" secret:"true"`
	Paused        bool   `json:"paused,omitempty"` // it gets no events; not in the contract
	SiteMark
	OwnerMark
}

// maxWebhookProperties limits the JSONPaths that one run of a webhook evaluates.
const maxWebhookProperties = 100

// Validate checks the webhook's name, request and event subscription. It returns an Invalid error with one message per
// problem. Call Normalize first, because the fields that have defaults must not be empty.
func (w *Webhook) Validate() error {
	var c checker
	c.checkAt("name", CheckName("webhook", w.Name))
	c.oneOf("method", w.Method, "GET", "POST", "PUT")
	c.oneOf("protocol", w.Protocol, "HTTP", "HTTPS")
	c.oneOf("authenticationMethod", w.AuthenticationMethod, "BASIC_AUTH", "NO_AUTH")
	if w.ServerName == "" || strings.ContainsAny(w.ServerName, "/@?# \t\r\n") {
		c.failAt("serverName", "serverName is %q: specify only the name or address of the server", w.ServerName)
	}

	if w.Port != nil && (*w.Port < 1 || *w.Port > 65535) {
		c.failAt("port", "port is %d: specify a number from 1 to 65535, or null", *w.Port)
	}

	if w.Path != "" && !strings.HasPrefix(w.Path, "/") {
		c.failAt("path", "path is %q: it must begin with /", w.Path)
	}

	for i, h := range w.Headers {
		if h.Name == "" || strings.ContainsAny(h.Name+h.Value, "\r\n\x00") {
			c.failAt(ItemPath("headers", i), "header %q: a header needs a name and cannot contain line breaks", h.Name)
		}
	}

	for _, p := range w.Parameters {
		if p.Name == "" {
			c.failAt("parameters", "a parameter has no name: specify one")
		}
	}

	if len(w.Properties) > maxWebhookProperties {
		c.failAt("properties", "there are %d properties: specify at most %d", len(w.Properties), maxWebhookProperties)
	}

	w.validateEvents(&c)
	return c.err()
}

// Normalize sets defaults.
func (w *Webhook) Normalize() {
	w.Method = cmp.Or(w.Method, "POST")
	w.Protocol = cmp.Or(w.Protocol, "HTTPS")
	w.AuthenticationMethod = cmp.Or(w.AuthenticationMethod, "NO_AUTH")
	w.Headers = list(w.Headers)
	w.Parameters = list(w.Parameters)
	w.Properties = list(w.Properties)
}

// WebhookRow is the row of a webhook.
type WebhookRow struct {
	Object
	Document Webhook `json:"document"`
	// Since is the index of the first event that the webhook may get.
	Since uint64 `json:"since,omitempty"`
	// OwnedBy is who decided where the events go. They are sent only while that actor may read them.
	OwnedBy Actor `json:"ownedBy,omitzero"`
}

// Ranges extends Object.Ranges with EventWebhooks if the webhook subscribes to events.
func (w *WebhookRow) Ranges() []string {
	r := w.Object.Ranges()
	if len(w.Document.Events) > 0 {
		r = append(r, EventWebhooks)
	}

	return r
}

// Table names the table of webhooks.
func (*WebhookRow) Table() string { return "webhook" }

// NotifiableView says whether a channel receives one kind of notification.
type NotifiableView struct {
	ActionType  string `json:"actionType"` // an event such as offline, drift or failed, or ComodIT's name for it
	Active      bool   `json:"active"`     // the channel gets these notices
	Description string `json:"description"`
}

// NotificationChannel sends notifications by email or to a URL (contract section 3.7).
type NotificationChannel struct {
	UUID            string           `json:"uuid,omitempty"`
	Version         int              `json:"version,omitempty"`
	Name            string           `json:"name"`
	Description     string           `json:"description"`
	Organization    string           `json:"organization"`
	Channel         string           `json:"channel"`             // kind of channel
	Value           string           `json:"value" secret:"true"` // JSON as a string; secret
	NotifiableViews []NotifiableView `json:"notifiableViews"`     // which notices it gets
	Paused          bool             `json:"paused,omitempty"`    // it gets no notices; not in the contract
	SiteMark
	OwnerMark
}

// Normalize fills in defaults. An empty name defaults to the kind of channel.
func (n *NotificationChannel) Normalize() {
	n.Name = cmp.Or(n.Name, n.Channel)
	n.NotifiableViews = list(n.NotifiableViews)
}

// Validate returns Invalid with one message per mistake.
func (n *NotificationChannel) Validate() error {
	var c checker
	c.checkAt("name", CheckName("notification channel", n.Name))
	if n.Channel == "" {
		c.failAt("channel", "channel is missing: name the kind of channel")
	}

	if n.Value != "" && !json.Valid([]byte(n.Value)) {
		c.failAt("value", "value must be a string that contains JSON")
	}

	for i, v := range n.NotifiableViews {
		item := ItemPath("notifiableViews", i)
		if v.ActionType == "" {
			c.failAt(item, "notifiableViews has an element without an actionType: specify one")
			continue
		}

		c.checkAt(item, CheckNoticeEvent(v.ActionType))
		event, _ := FindNoticeEvent(v.ActionType)
		c.unique(item, "event", event.Name)
	}

	return c.err()
}

// NotificationRow is the row of a notification channel.
type NotificationRow struct {
	Object
	Document NotificationChannel `json:"document"`
	OwnedBy  Actor               `json:"ownedBy,omitzero"` // as in WebhookRow
}

// Table names the table of notification channels.
func (*NotificationRow) Table() string { return "notification" }

// RpmModule is a module of an application (contract section 3.7).
type RpmModule struct {
	UUID    string `json:"uuid,omitempty"`
	Version int    `json:"version,omitempty"`
	Name    string `json:"name"`
	Stream  string `json:"stream"`  // module stream
	Profile string `json:"profile"` // module profile
	Enabled bool   `json:"enabled"` // the module is enabled
}

// Validate returns Invalid with one message per mistake.
func (m *RpmModule) Validate() error {
	var c checker
	c.systemName("rpm module", m.Name)
	for _, f := range [][2]string{{"stream", m.Stream}, {"profile", m.Profile}} {
		if f[1] != "" {
			c.within(f[0], func() { c.systemName("rpm module "+f[0], f[1]) })
		}
	}

	return c.err()
}

// RpmModuleRow is the row of a module.
type RpmModuleRow struct {
	Object
	Document RpmModule `json:"document"`
}

// Table names the table of modules.
func (*RpmModuleRow) Table() string { return "rpmmodule" }

// Parent returns the application.
func (m *RpmModuleRow) Parent() (table, key string) { return "application", m.OwnerID }

// Git is a repository of an application (contract section 3.7).
type Git struct {
	UUID                 string `json:"uuid,omitempty"`
	Version              int    `json:"version,omitempty"`
	Name                 string `json:"name"`
	Endpoint             string `json:"endpoint"`             // address of the repository
	Branch               string `json:"branch"`               // branch to check out
	Username             string `json:"username"`             // user name for the repository
	Token                string `json:"token" secret:"true"`  // access token for the repository; secret
	KeyName              string `json:"keyName"`              // file with the SSH key
	AuthenticationMethod string `json:"authenticationMethod"` // HTTPS or SSH
}

// Validate returns Invalid with one message per mistake.
func (g *Git) Validate() error {
	var c checker
	c.checkAt("name", CheckName("git repository", g.Name))
	if g.Endpoint == "" || strings.HasPrefix(g.Endpoint, "-") || strings.ContainsAny(g.Endpoint, " \t\r\n\x00") {
		c.failAt("endpoint", "endpoint is missing or invalid: specify the URL of the repository")
	}

	if strings.HasPrefix(g.Branch, "-") || strings.ContainsAny(g.Branch, " \t\r\n\x00") {
		c.failAt("branch", "branch is %q: specify the name of a branch", g.Branch)
	}

	if g.AuthenticationMethod != "" {
		c.oneOf("authenticationMethod", g.AuthenticationMethod, "HTTPS", "SSH")
	}

	return c.err()
}

// GitRow is the row of a repository.
type GitRow struct {
	Object
	Document Git `json:"document"`
}

// Table names the table of repositories.
func (*GitRow) Table() string { return "git" }

// Parent returns the application.
func (g *GitRow) Parent() (table, key string) { return "application", g.OwnerID }

func (c *checker) oneOf(field, value string, words ...string) {
	if !slices.Contains(words, value) {
		c.failAt(field, "%s is %q: use %s", field, value, strings.Join(words, " or "))
	}
}

// list replaces nil with an empty list, so that it is encoded as [] instead of null.
func list[T any](l []T) []T {
	if l == nil {
		return []T{}
	}

	return l
}
