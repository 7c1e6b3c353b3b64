package model

import (
	"encoding/json"
	"strings"
)

// AuditLogOf returns the name of an organization's audit log. The cluster-wide log is AuditSite.
func AuditLogOf(orgID string) string { return auditLogs + orgID }

// AuditSite is the audit log of what belongs to no organization: users, sessions, the cluster, and the creation and
// deletion of organizations.
const AuditSite = auditLogs + "site"

// The other logs of an organization (contract section 2.1, logs).
const (
	auditLogs        = "audit/"
	notificationLogs = "notification/"
	agentLogs        = "agent/"
	otherLogs        = "other/"
	deliveryLogs     = "delivery/"
	revisionLogs     = "revision/"
)

// NotificationLogOf returns the name of the log of drift, failures and webhooks.
func NotificationLogOf(orgID string) string { return notificationLogs + orgID }

// AgentLogOf returns the name of the log of an organization's agents.
func AgentLogOf(orgID string) string { return agentLogs + orgID }

// OtherLogOf returns the name of the log of everything else, such as work on machines, workflows and deferred plans.
func OtherLogOf(orgID string) string { return otherLogs + orgID }

// DeliveryLogOf returns the name of the log of the deliveries of a webhook or notification channel.
func DeliveryLogOf(orgID, hookID string) string { return deliveryLogs + orgID + "/" + hookID }

// RevisionLogOf returns the name of the log that numbers an organization's revisions. Each record is the ID of a
// revision and nothing else, because logs are not encrypted.
func RevisionLogOf(orgID string) string { return revisionLogs + orgID }

// LogOwner splits the name of a log into its kind, organization and webhook, if any.
func LogOwner(log string) (kind, orgID, hookID string) {
	kind, rest, _ := strings.Cut(log, "/")
	orgID, hookID, _ = strings.Cut(rest, "/")
	return kind, orgID, hookID
}

// The kinds of actors in an AuditRecord.
const (
	ActorUser = "user"
	ActorKey  = "key"    // an API key
	ActorOpen = "nobody" // a request without valid credentials, or the cluster itself
)

// AuditRecord records one write, one read of secrets, or the refusals of one actor in one minute. Secrets in it are
// masked.
type AuditRecord struct {
	Actor string `json:"actor"` // login, or the name of the key
	Kind  string `json:"kind"`
	// Refused is the number of refused requests or failed logins that the record sums up, or 0 for any other record. It
	// must precede Action, where the log's compactor stops decoding.
	Refused  int    `json:"refused,omitempty"`
	Fullname string `json:"fullname,omitempty"`
	Address  string `json:"address,omitempty"`
	Request  string `json:"request,omitempty"` // id of the request, as in the server's log
	Action   string `json:"action"`            // name of the route: settings.update
	Object   string `json:"object"`            // path of the object, below the root
	Message  string `json:"message"`
	Read     bool   `json:"read,omitempty"` // secrets were read, nothing was written
	// EnvID and HostID are the environment and host of the object, or "". Who may see them may see the record.
	EnvID    string        `json:"env,omitempty"`
	HostID   string        `json:"host,omitempty"`
	Changes  []AuditChange `json:"changes,omitempty"`
	More     int           `json:"more,omitempty"`     // further changed objects, which are not listed
	Queued   int           `json:"queued,omitempty"`   // changes of hosts that it queued or modified
	Approver string        `json:"approver,omitempty"` // who has approved the request, if anyone
	// Started is the id of the rollout that the request has started, if the message describes that rollout.
	Started string `json:"started,omitempty"`

	// Verb, Title and Note are the facts in Message, for views that use their own words. Without a verb, views show
	// Message as it is.
	Verb  string `json:"verb,omitempty"`  // what was done to Object, or to what Title names: created, restart
	Title string `json:"title,omitempty"` // of the rollout that was started, or of the request that was stored
	Note  string `json:"note,omitempty"`  // see AddNote
}

// AddNote appends text, which starts with its punctuation, to the message and to every other wording of the record.
func (a *AuditRecord) AddNote(text string) {
	a.Message += text
	if a.Verb != "" {
		a.Note += text
	}
}

// AuditChange is one object before and after.
type AuditChange struct {
	Kind   string       `json:"kind"`   // its table
	Object string       `json:"object"` // its path within the organization
	Action string       `json:"action"` // created, updated, deleted; refused for a host in a refused selection
	EnvID  string       `json:"env,omitempty"`
	HostID string       `json:"host,omitempty"`
	Fields []AuditField `json:"fields,omitempty"`
	Cut    bool         `json:"cut,omitempty"` // there were more fields
}

// AuditField is one field before and after. Secrets are masked, and long values are cut.
type AuditField struct {
	Field  string          `json:"field"`
	Before json.RawMessage `json:"before,omitempty"`
	After  json.RawMessage `json:"after,omitempty"`
}

// Encode returns the record as JSON of at most the given number of bytes. If the record is too large, Encode drops
// fields of the changed objects and then whole objects, and notes that in AuditChange.Cut and More.
func (a AuditRecord) Encode(maxBytes int) []byte {
	if all := ToJSON(a); len(all) <= maxBytes {
		return all
	}

	// Start without any changes, and shorten the long strings if even that doesn't fit.
	changes := a.Changes
	a.Changes = nil
	if len(ToJSON(a)) > maxBytes {
		// These go first, because the message says the same.
		a.Verb = ""
		a.Title = ""
		a.Note = ""
	}

	if len(ToJSON(a)) > maxBytes {
		a.Object = cutText(a.Object, maxBytes/8)
		a.Message = cutText(a.Message, maxBytes/8)
		a.Fullname = cutText(a.Fullname, maxBytes/8)
	}

	// Add the changes back while they fit, reserving space for the JSON keys that they need.
	room := maxBytes - len(ToJSON(a)) - len(`"changes":[],"more":1000000,`)
	for i, c := range changes {
		size := len(ToJSON(c)) + len(",")
		for size > room && len(c.Fields) > 0 {
			c.Fields = c.Fields[:len(c.Fields)/2]
			c.Cut = true
			size = len(ToJSON(c)) + len(",")
		}

		if size > room {
			a.More += len(changes) - i
			break
		}

		room -= size
		a.Changes = append(a.Changes, c)
	}

	return ToJSON(a)
}

func cutText(s string, most int) string {
	if len(s) <= most {
		return s
	}

	return strings.ToValidUTF8(s[:most], "") + "..."
}

// DecodeAudit decodes a stored record.
func DecodeAudit(data []byte) (AuditRecord, error) {
	var a AuditRecord
	if err := json.Unmarshal(data, &a); err != nil {
		return a, Errorf(Internal, "invalid audit record: %v", err)
	}

	return a, nil
}

// LogRecord is a line of a log other than the audit log.
type LogRecord struct {
	Message string `json:"message"`
	EnvID   string `json:"env,omitempty"`
	HostID  string `json:"host,omitempty"`
}
