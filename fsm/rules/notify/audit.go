// Package notify records and reports what a transaction changed: the audit log, webhooks, notification channels and
// logs. Its functions run in the transaction, and only write rows; duties send them.
package notify

import (
	"fmt"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of an audit record.
const (
	auditObjects = 40      // listed objects
	messageKeys  = 3       // settings named in the message
	auditBytes   = 8 << 10 // of the whole record
)

// Audit appends an audit record of the transaction to the log of an organization, or to that of the site if orgID is
// "". Call it once, after all writes. It adds the objects before and after the transaction, with secrets masked, and
// records the request as the cause of its changes on hosts. Its reads are untracked.
func Audit(tx *state.Tx, orgID string, rec model.AuditRecord) error {
	a := auditor{before: tx.Before(), after: tx.Untracked()}
	var env, host *model.AuditChange // newly created
	for _, c := range tx.Changes() {
		switch {
		case c.Table == (*model.Change)(nil).Table():
			rec.Queued++
		case c.Audit == state.AuditNothing:
		case len(rec.Changes) == auditObjects:
			rec.More++
		default:
			change, ok := a.change(c)
			if !ok {
				continue
			}

			rec.Changes = append(rec.Changes, change)
			if change.Action == "created" {
				switch c.Row.(type) {
				case *model.EnvironmentRow:
					env = &change
				case *model.HostRow:
					host = &change
				}
			}
		}
	}

	switch { // who may see a new environment or host may see the record
	case env != nil && rec.EnvID == "":
		rec.EnvID = env.EnvID
	case env == nil && host != nil && rec.HostID == "":
		rec.EnvID = host.EnvID
		rec.HostID = host.HostID
	}

	if strings.HasSuffix(rec.Object, "/settings") {
		rec.Message += settingKeys(&rec)
	}

	if err := recordCause(tx, model.Cause{
		Request: rec.Request,
		Message: rec.Message,
		EnvID:   rec.EnvID,
		HostID:  rec.HostID,
	}); err != nil {
		return err
	}

	for _, ro := range state.Created[model.RolloutRow](tx) {
		if ro.Waves.Check != "" { // it runs as root, like a command
			rec.Message += "; check: " + ro.Waves.Check
		}
	}

	return appendAudit(tx, orgID, rec)
}

// settingKeys returns what a record of several settings says about their keys.
func settingKeys(rec *model.AuditRecord) string {
	var keys []string
	for _, c := range rec.Changes {
		if _, key, ok := strings.Cut("/"+c.Object, "/settings/"); ok {
			keys = append(keys, key)
		}
	}

	if len(keys) == 0 {
		return ""
	}

	named := min(len(keys), messageKeys)
	text := ": " + strings.Join(keys[:named], ", ")
	if more := len(keys) - named + rec.More; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}

	return text
}

// recordCause records the request in the changes that it caused, in its deferred plans, and in its rollout.
func recordCause(tx *state.Tx, cause model.Cause) error {
	for _, c := range state.Created[model.Change](tx) {
		// others are of earlier writes
		if edit, ok := state.Edit[model.Change](tx, c.ID); ok && edit.Cause == (model.Cause{}) {
			edit.Cause = cause
			if err := state.Put(tx, edit); err != nil {
				return err
			}
		}
	}

	for _, r := range state.Created[model.RolloutRow](tx) {
		edit := *r
		edit.Cause = cause
		if err := state.Put(tx, &edit); err != nil {
			return err
		}
	}

	for _, p := range state.Created[model.DeferredPlan](tx) {
		if edit, ok := state.Edit[model.DeferredPlan](tx, p.Key()); ok {
			edit.Cause = cause
			if err := state.Put(tx, edit); err != nil {
				return err
			}
		}
	}

	return nil
}

// AuditRead appends an audit record of unmasked secrets that were read.
func AuditRead(tx *state.Tx, orgID string, rec model.AuditRecord) error {
	rec.Read = true
	return appendAudit(tx, orgID, rec)
}

// ReadsPerCommit returns for how many organizations AuditRead can append a record in one commit.
func ReadsPerCommit(rec model.AuditRecord) int {
	const overhead = 128 // the name of the log, and the mark of a read
	return state.MaxCommit / (len(rec.Encode(auditBytes)) + overhead)
}

func appendAudit(tx *state.Tx, orgID string, rec model.AuditRecord) error {
	log := model.AuditSite
	if orgID != "" {
		log = model.AuditLogOf(orgID)
	}

	return state.AppendLog(tx, log, rec.Encode(auditBytes))
}

// auditor describes the changes of one record.
type auditor struct {
	before, after state.Reader
	// Cache for the owner of the last setting, since a bulk write changes many of one owner.
	owner   model.Owner
	place   lookup.Place               // of the owner
	schemas map[string]lookup.Declared // of the parameters by key; loaded for the second setting
}

// change describes the change of a row. ok is false if users would see no difference.
func (a *auditor) change(c state.Change) (out model.AuditChange, ok bool) {
	out = model.AuditChange{Kind: c.Table, Action: "updated"}
	before := c.Old
	after := c.New
	if _, ok := c.Row.(*model.ApplicationRow); ok {
		before, after = a.withPagedFiles(c)
	}

	deletes, _ := c.Row.(interface{ BeingDeleted() bool })
	switch {
	case before == nil:
		out.Action = "created"
	case after == nil:
		out.Action = "deleted"
	case deletes != nil && deletes.BeingDeleted():
		out.Action = "deleted"
		after = nil
	}

	masked := c.Masked
	if s, is := c.Row.(*model.SettingRow); is {
		if a.secret(s) {
			masked = []string{"value"}
		}

		out.Object = strings.TrimPrefix(a.place.Path+"/settings/"+s.Name, "/")
		out.EnvID = a.place.EnvID
		out.HostID = a.place.HostID
	} else {
		at, _ := lookup.PlaceOf(c.Row, a.after, a.before)
		out.Object = at.Path
		out.EnvID = at.EnvID
		out.HostID = at.HostID
	}

	if c.Audit == state.AuditName {
		return out, true
	}

	d := differ{masked: masked}
	if !d.objects("", before, after) {
		return out, false
	}

	out.Fields = d.fields
	out.Cut = d.cut
	return out, out.Action != "updated" || len(out.Fields) > 0
}

// secret reports whether the parameter of a setting is secret. It also sets the place of the owner.
func (a *auditor) secret(s *model.SettingRow) bool {
	if a.owner != s.Owner {
		a.owner = s.Owner
		a.schemas = nil
		a.place = lookup.Place{}
		for _, r := range []state.Reader{a.after, a.before} {
			if row, ok := state.GetRow(r, string(s.Owner.Level), s.Owner.ID); ok && s.Owner.Level != model.LevelOrganization {
				a.place, _ = lookup.PlaceOf(row, a.after, a.before)
				break
			}
		}

		return lookup.ParameterSchema(a.after, s.Owner, s.Name).Secrecy != nil
	}

	if a.schemas == nil {
		a.schemas = lookup.ParameterSchemas(a.after, s.Owner)
	}

	return a.schemas[s.Name].Secrecy != nil
}
