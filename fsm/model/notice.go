package model

import (
	"cmp"
	"encoding/json"
	"fmt"
	"net/mail"
	"net/url"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/typo"
)

// The action types of notices (contract section 3.7).
const (
	NoticeCustom      = "triggerCustomAction" // a user ran a handler
	NoticeCompliant   = "compOk"              // a resource is compliant again
	NoticeDrift       = "compError"           // a resource has drifted
	NoticeProvisioned = "provisioned"         // the agent of a new machine has enrolled
	NoticeExecute     = "execute"             // an action on a machine
	NoticeError       = "NOTIFY_ERROR"        // a workflow, a change or the work on a machine failed
	NoticeAgent       = "AGENT_MESSAGE"       // an agent has enrolled or reported a problem
	NoticeOffline     = "offline"             // a host has been silent for too long, or is back; not in the contract
	NoticeGate        = "gate"                // an emergency, or a request that waits or was not run; not in the contract
	NoticeTest        = "test"                // a test of the channel; not in the contract
)

// noticeNever is an action type that ComodIT's client sends, but that never occurs here.
const noticeNever = "KILL_FREE_INSTANCE"

// NoticeEvent is a kind of notice to which a channel can subscribe, by either of its two names.
type NoticeEvent struct {
	Name       string
	ActionType string
	Help       string // when a notice is sent
	PartOf     string // name of the event that includes it unless a channel lists both, or ""
}

// NoticeEvents returns all events, the most useful first.
func NoticeEvents() []NoticeEvent {
	return []NoticeEvent{
		{"offline", NoticeOffline, "a host has been silent for 5 minutes, or is back", "agent"},
		{"drift", NoticeDrift, "a resource has drifted", ""},
		{"failed", NoticeError, "a change, rollout, workflow or machine operation has failed, or a site is not applied", ""},
		{"repaired", NoticeCompliant, "a resource that had drifted is in sync again", ""},
		{"approval", NoticeGate, "a request needs approval, or an emergency has bypassed a gate", "failed"},
		{"provisioned", NoticeProvisioned, "a new machine is ready", ""},
		{"machine", NoticeExecute, "a machine is created, started, stopped or destroyed", ""},
		{"handler", NoticeCustom, "someone has run a handler", ""},
		{"agent", NoticeAgent, "an agent has enrolled or reported a problem", ""},
	}
}

// FindNoticeEvent returns the event with a name or an action type. For any other word, it returns false and an event
// with that word as its name.
func FindNoticeEvent(word string) (NoticeEvent, bool) {
	for _, event := range NoticeEvents() {
		if word == event.Name || word == event.ActionType {
			return event, true
		}
	}

	return NoticeEvent{Name: word}, false
}

// CheckNoticeEvent returns an Invalid error with a suggestion unless a channel can subscribe to word.
func CheckNoticeEvent(word string) error {
	if _, ok := FindNoticeEvent(word); ok || word == noticeNever {
		return nil
	}

	var names, actionTypes []string
	for _, event := range NoticeEvents() {
		names = append(names, event.Name)
		actionTypes = append(actionTypes, event.ActionType)
	}

	synonyms := map[string]string{
		"down": "offline", "disconnected": "offline", "unreachable": "offline", "online": "offline",
		"error": "failed", "errors": "failed", "fail": "failed", "failure": "failed", "failures": "failed",
		"drifted": "drift", "fixed": "repaired", "resolved": "repaired", "enrolled": "agent",
	}

	word = fmt.Sprintf("%.40s", word)
	advice := "use one of"
	if near := cmp.Or(synonyms[strings.ToLower(word)], typo.Nearest(word, slices.Concat(names, actionTypes))); near != "" {
		event, _ := FindNoticeEvent(near)
		advice = fmt.Sprintf("did you mean %q? The events are", event.Name)
	}

	return Errorf(Invalid, "unknown event %q: %s %s", word, advice, strings.Join(names, ", "))
}

// maxNoticeMails is the maximum number of mail addresses of a channel.
const maxNoticeMails = 20

// ChannelTarget is where a channel sends its notices: a URL or mail addresses.
type ChannelTarget struct {
	URL   *url.URL // nil: use Mail
	Mail  []string
	Codes []string // confirmation codes, which show that recipients have agreed to receive mail
}

// Target parses the channel's Value to find out where to send notifications. The value is either {"webHookUrl":
// "https://..."} or {"to": "ops@example.org"}, where "to" may also be a list and "codes" may hold the recipients'
// confirmation codes. A URL takes precedence.
//
// If the value is unusable, Target returns a Conflict error. The error never quotes the value, which is secret.
func (n *NotificationChannel) Target() (ChannelTarget, error) {
	var v struct {
		To         json.RawMessage `json:"to"`
		Codes      []string        `json:"codes"`
		WebHookURL string          `json:"webHookUrl"`
	}

	if json.Unmarshal([]byte(n.Value), &v) != nil || (len(v.To) == 0 && v.WebHookURL == "") {
		return ChannelTarget{}, Errorf(Conflict,
			`the value of channel %q has no target: specify {"to": "ops@example.org"} for mail, `+
				`or {"webHookUrl": "https://..."}`, n.Name)
	}

	if v.WebHookURL != "" {
		u, err := url.Parse(v.WebHookURL)
		if err != nil || !isPlainHTTPURL(u) {
			return ChannelTarget{}, Errorf(Conflict,
				"webHookUrl in the value of channel %q is not a valid URL: specify one like https://chat.example.org/in/...",
				n.Name)
		}

		return ChannelTarget{URL: u}, nil
	}

	to := stringOrList(v.To)
	if len(to) == 0 || len(to) > maxNoticeMails {
		return ChannelTarget{}, Errorf(Conflict, "to in the value of channel %q: specify an address, or a list of up to %d",
			n.Name, maxNoticeMails)
	}

	// Accept only bare addresses, without display names or line breaks that could inject mail headers.
	for i, text := range to {
		if a, err := mail.ParseAddress(text); err != nil || a.Address != text || strings.ContainsAny(text, "\r\n") {
			return ChannelTarget{}, Errorf(Conflict,
				"to in the value of channel %q: number %d is not an address like ops@example.org", n.Name, i+1)
		}
	}

	return ChannelTarget{Mail: to, Codes: v.Codes}, nil
}

// isPlainHTTPURL reports whether u is an HTTP or HTTPS URL with a host and without credentials.
func isPlainHTTPURL(u *url.URL) bool {
	return (u.Scheme == "https" || u.Scheme == "http") && u.Hostname() != "" && u.User == nil
}

// stringOrList decodes a JSON string or list of strings. It returns nil for other types.
func stringOrList(value json.RawMessage) []string {
	var one string
	if json.Unmarshal(value, &one) == nil {
		return []string{one}
	}

	var list []string
	if json.Unmarshal(value, &list) != nil {
		return nil
	}

	return list
}

// MailRow is the mail that an organization has sent on one day.
type MailRow struct {
	OrgID  string   `json:"orgId"`
	Secret string   `json:"secret"`          // used to derive each address's confirmation code
	Day    string   `json:"day"`             // in UTC
	Sent   int      `json:"sent"`            // number of recipients
	Asked  []string `json:"asked,omitempty"` // codes that were sent
}

// Table names the table of mail.
func (*MailRow) Table() string { return "mail" }

// Key returns the organization's id.
func (m *MailRow) Key() string { return m.OrgID }

// Ranges returns none.
func (*MailRow) Ranges() []string { return nil }

// Parent returns the organization.
func (m *MailRow) Parent() (table, key string) { return "organization", m.OrgID }

// UnsolicitedMailRow counts the day's emails that strangers have caused, to addresses whose owners have not agreed to
// receive any. The cluster has one such row.
type UnsolicitedMailRow struct {
	Day  string `json:"day"`  // in UTC
	Sent int    `json:"sent"` // number of emails
	// BySource and ByRecipient are keyed by short digests, so that the row stays small and has no addresses.
	BySource    map[string]int `json:"bySource"`
	ByRecipient map[string]int `json:"byRecipient"`
}

// UnsolicitedMailKey is the key of the only UnsolicitedMailRow.
const UnsolicitedMailKey = "cluster"

// Table names the table of unsolicited mail.
func (*UnsolicitedMailRow) Table() string { return "unsolicitedmail" }

// Key returns UnsolicitedMailKey.
func (*UnsolicitedMailRow) Key() string { return UnsolicitedMailKey }

// Ranges returns none.
func (*UnsolicitedMailRow) Ranges() []string { return nil }

// Parent returns none.
func (*UnsolicitedMailRow) Parent() (table, key string) { return "", "" }

// Shown describes the target without secrets.
func (t ChannelTarget) Shown() string {
	if t.URL != nil {
		return t.URL.Scheme + "://" + t.URL.Host
	}

	return fmt.Sprintf("mail to %d address(es)", len(t.Mail))
}

// GetsEvents reports that a channel may be sent events of the whole organization.
func (n NotificationChannel) GetsEvents() bool { return true }

// Wants reports whether the channel receives the notices of an event, which is specified by its name or action type.
func (n *NotificationChannel) Wants(word string) bool {
	event, _ := FindNoticeEvent(word)
	for _, v := range n.NotifiableViews {
		if listed, _ := FindNoticeEvent(v.ActionType); listed == event {
			return v.Active && !n.Paused
		}
	}

	return event.PartOf != "" && n.Wants(event.PartOf)
}
