package notify

import (
	"bytes"
	"encoding/json"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// LogLimits limits the audit logs and the history of hosts.
type LogLimits struct {
	AuditBytes   int           // per organization, compressed
	AuditAge     time.Duration // maximum age of an audit or history record
	HistoryBytes int           // per organization, compressed
	Exported     bool          // audit records are exported, so they are kept until that has happened
}

// Limits for each log other than the audit log.
const (
	linesBytes      = 512 << 10
	linesAge        = 30 * 24 * time.Hour
	deliveriesBytes = 256 << 10
	deliveriesAge   = 14 * 24 * time.Hour
	revisionsAge    = 100 * 365 * 24 * time.Hour
)

// RetentionOf returns a function that tells the log compactor how much of each log to keep, based on the state r. A
// deleted organization's audit log is kept until its last record is older than AuditAge. Other logs are deleted with
// their organization, webhook or channel.
func (k LogLimits) RetentionOf(r state.Reader) func(log string) state.LogRetention {
	return func(log string) state.LogRetention {
		kind, orgID, hookID := model.LogOwner(log)

		// AuditSite is the cluster's own audit log, which has no organization.
		deleted := false
		if _, ok := state.Get[model.OrganizationRow](r, orgID); !ok && log != model.AuditSite {
			deleted = true
		}

		// The ID belongs to either a webhook or a notification channel.
		if kind == "delivery" {
			_, isWebhook := state.Get[model.WebhookRow](r, hookID)
			_, isChannel := state.Get[model.NotificationRow](r, hookID)
			deleted = deleted || (!isWebhook && !isChannel)
		}

		switch kind {
		case "audit":
			return state.LogRetention{
				Bytes:    k.AuditBytes,
				Age:      k.AuditAge,
				Author:   auditAuthor,
				Delete:   deleted && r.Now().Sub(lastRecord(r, log)) > k.AuditAge,
				HoldFrom: k.holdUnsent(r, log),
			}
		case "history":
			return state.LogRetention{
				Bytes:  historyBytes(log, k.HistoryBytes),
				Age:    k.AuditAge,
				Author: historyAuthor,
				Delete: deleted,
			}
		case "revision":
			// The log only numbers the revisions, so it must outlive their rows, which limit the history.
			return state.LogRetention{Bytes: linesBytes, Age: revisionsAge, Delete: deleted}
		case "delivery":
			return state.LogRetention{Bytes: deliveriesBytes, Age: deliveriesAge, Delete: deleted}
		}

		return state.LogRetention{Bytes: linesBytes, Age: linesAge, Delete: deleted}
	}
}

// holdUnsent returns the value of LogRetention.HoldFrom for an audit log.
func (k LogLimits) holdUnsent(r state.Reader, log string) func() uint64 {
	if !k.Exported {
		return nil
	}

	return func() uint64 {
		if cursor, ok := state.Get[model.AuditCursorRow](r, log); ok {
			return cursor.FirstUnsent()
		}

		return 0
	}
}

// auditAuthor returns the actor of an audit record. Anyone can cause refusals, so they are expendable.
func auditAuthor(record []byte) state.Author {
	var rec struct {
		Actor, Kind string
		Refused     int
	}

	head, _, _ := bytes.Cut(record, []byte(`,"action":`))      // decoding the rest would take ten times as long
	_ = json.Unmarshal(slices.Concat(head, []byte("}")), &rec) // an invalid record has no author
	return state.Author{Kind: rec.Kind, Name: rec.Actor, Expendable: rec.Refused > 0}
}

func lastRecord(r state.Reader, log string) (at time.Time) {
	state.ReadLogBack(r, log, state.LogRange{}, func(l state.LogRecord) bool {
		at = l.Time
		return false
	})

	return at
}

// Log appends a line to a log other than the audit log. If the line concerns an environment or a host, pass its ID, so
// that users who can see that object can also see the line.
func Log(tx *state.Tx, log, envID, hostID, message string) error {
	return state.AppendLog(tx, log, model.ToJSON(model.LogRecord{Message: message, EnvID: envID, HostID: hostID}))
}

// AskedBy returns ", asked by ACTOR" for log lines, or "" without an actor.
func AskedBy(tx *state.Tx) string {
	if tx.Actor() == "" {
		return ""
	}

	return ", asked by " + tx.Actor()
}
