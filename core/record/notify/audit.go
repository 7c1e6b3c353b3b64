// Package notify reports what happens in transactions to people and other systems, through audit logs, other logs,
// webhooks and notification channels. Its functions only write rows and log records. Package dispatch/webhook sends the
// queued messages.
package notify

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of an audit record.
const (
	auditObjects = 40      // listed objects
	messageKeys  = 3       // settings named in the message
	auditBytes   = 8 << 10 // of the whole record
)

// Audit appends an audit record for the transaction to an organization's audit log, or to the cluster's if orgID is "".
// Call it once, after all other writes. The caller describes the request in rec, and Audit adds the objects that
// changed, with their secrets masked. It also stores the request as the cause of the host changes and rollouts that the
// transaction created. The reads that describe the objects are untracked, so they cause no conflicts.
func Audit(tx *state.Tx, orgID string, rec model.AuditRecord) error {
	createdEnv, createdHost := addChanges(tx, &rec)

	// Users who can see a newly created environment or host can also see the record of its creation.
	switch {
	case createdEnv != nil && rec.EnvID == "":
		rec.EnvID = createdEnv.EnvID
	case createdEnv == nil && createdHost != nil && rec.HostID == "":
		rec.EnvID = createdHost.EnvID
		rec.HostID = createdHost.HostID
	}

	// The path of a request for several settings does not say which ones it changed, so name them.
	if strings.HasSuffix(rec.Object, "/settings") {
		rec.AddNote(settingKeys(&rec))
	}

	cause := model.Cause{Request: rec.Request, Message: rec.Message, EnvID: rec.EnvID, HostID: rec.HostID}
	if err := recordCause(tx, cause); err != nil {
		return err
	}

	// A rollout's health check runs as root on the hosts, so it is audited like a command.
	for _, rollout := range state.Created[model.RolloutRow](tx) {
		if rollout.Waves.Check != "" {
			rec.AddNote("; check: " + rollout.Waves.Check)
		}
	}

	return AppendAudit(tx, orgID, rec)
}

// addChanges adds the rows that the transaction changed to the audit record rec. It describes up to auditObjects of
// them and only counts the rest. Rows of model.Change, which are work queued for hosts, are counted separately. It
// returns the last environment and the last host that it described as created, or nil.
func addChanges(tx *state.Tx, rec *model.AuditRecord) (newEnv, newHost *model.AuditChange) {
	// Untracked reads cause no conflicts, so auditing cannot make the transaction fail.
	a := auditor{before: tx.Before(), after: tx.Untracked()}
	for _, c := range tx.Changes() {
		switch {
		case c.Table == (*model.Change)(nil).Table():
			rec.Queued++
			continue
		case c.Audit == state.AuditNothing:
			continue
		case len(rec.Changes) == auditObjects:
			rec.More++
			continue
		}

		change, ok := a.change(c)
		if !ok {
			continue
		}

		rec.Changes = append(rec.Changes, change)
		if change.Action != "created" {
			continue
		}

		switch c.Row.(type) {
		case *model.EnvironmentRow:
			newEnv = &change
		case *model.HostRow:
			newHost = &change
		}
	}

	return newEnv, newHost
}

// settingKeys returns a suffix for the message of a record that changed several settings, such as ": a, b, c and 2
// more". It returns "" if the record lists no settings.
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

// recordCause stores cause, which identifies the current API request, in the host changes, rollouts and deferred plans
// that the transaction created, so that users can see where they came from. A deferred plan stands for changes that the
// leader will create later, host by host.
func recordCause(tx *state.Tx, cause model.Cause) error {
	for _, c := range state.Created[model.Change](tx) {
		// A change that already has a cause stems from an earlier request.
		if edit, ok := state.Edit[model.Change](tx, c.ID); ok && edit.Cause == (model.Cause{}) {
			edit.Cause = cause
			if err := state.Put(tx, edit); err != nil {
				return err
			}
		}
	}

	for _, r := range state.Created[model.RolloutRow](tx) {
		// Rows that were read must not be modified, so store a copy.
		edit := *r
		edit.Cause = cause
		if err := state.Put(tx, &edit); err != nil {
			return err
		}
	}

	for _, r := range state.Created[model.RevisionRow](tx) {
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

// AuditRead appends an audit record for a request that read secrets in plaintext.
func AuditRead(tx *state.Tx, orgID string, rec model.AuditRecord) error {
	rec.Read = true
	return AppendAudit(tx, orgID, rec)
}

// ReadsPerCommit returns the number of organizations for which AuditRead can append a record in one commit.
func ReadsPerCommit(rec model.AuditRecord) int {
	const overhead = 128 // the name of the log, and the mark of a read
	return state.MaxCommit / (len(rec.Encode(auditBytes)) + overhead)
}

// AppendAudit appends rec unchanged to an organization's audit log, or to the cluster's if orgID is "".
func AppendAudit(tx *state.Tx, orgID string, rec model.AuditRecord) error {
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
	place   lookup.Place               // location of the settings' owner
	schemas map[string]lookup.Declared // parameter schemas by key; loaded for the second setting
}

// change describes a changed row for an audit record: the action, the object's path, and, if its table allows, the
// fields that differ, with secrets masked. ok is false if the change should be omitted, because users would see no
// difference or the row is not a JSON object.
func (a *auditor) change(c state.Change) (out model.AuditChange, ok bool) {
	out = model.AuditChange{Kind: c.Table, Action: "updated"}
	before := c.Old
	after := c.New

	// A large application keeps its files outside the row. Include them, so that the record can name changed files.
	if _, ok := c.Row.(*model.ApplicationRow); ok {
		before, after = a.withPagedFiles(c)
	}

	// Large objects are first only marked as deleted. For the user, that request is the deletion.
	deletable, _ := c.Row.(interface{ BeingDeleted() bool })
	switch {
	case before == nil:
		out.Action = "created"
	case after == nil:
		out.Action = "deleted"
	case deletable != nil && deletable.BeingDeleted():
		out.Action = "deleted"
		after = nil
	}

	masked := c.Masked
	if s, isSetting := c.Row.(*model.SettingRow); isSetting {
		// isSecret also sets a.place to the location of the setting's owner.
		if a.isSecret(s) {
			masked = []string{"value"}
		}

		out.Object = strings.TrimPrefix(a.place.Path+"/settings/"+s.Name, "/")
		out.EnvID = a.place.EnvID
		out.HostID = a.place.HostID
	} else {
		// Look in both states, so that deleted parents are found too. A partial path is better than none.
		place, _ := lookup.PlaceOf(c.Row, a.after, a.before)
		out.Object = place.Path
		out.EnvID = place.EnvID
		out.HostID = place.HostID
	}

	// This table allows only the object's name in the audit log, not its fields.
	if c.Audit == state.AuditName {
		return out, true
	}

	d := differ{masked: masked}
	if hasNewStamp(before, after) {
		d.stamped(c.Row, before, after)
	} else if !d.objects("", before, after) {
		return out, false
	}

	labelGroups(c.Row, d.fields)
	out.Fields = d.fields
	out.Cut = d.cut
	return out, out.Action != "updated" || len(out.Fields) > 0
}

// labelGroups replaces the stored name of a group in the changed fields of a row with the name that people know.
func labelGroups(row state.Row, fields []model.AuditField) {
	groupField := "group"
	switch row.(type) {
	case *model.ApplicationKeyRow, *model.InvitationRow:
	case *model.GroupRow:
		groupField = "name"
	default:
		return
	}

	stored := model.ToJSON(model.GroupDeployers)
	label := model.ToJSON(model.GroupLabel(model.GroupDeployers))
	for i := range fields {
		if field := &fields[i]; field.Field == groupField {
			field.Before = bytes.Replace(field.Before, stored, label, 1)
			field.After = bytes.Replace(field.After, stored, label, 1)
		}
	}
}

// isSecret reports whether a setting's parameter is declared as secret. As a side effect, it sets a.place to the
// location of the setting's owner. It looks up a single parameter for an owner's first setting, and loads all of them
// only if a second setting follows.
func (a *auditor) isSecret(s *model.SettingRow) bool {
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

	return a.schemas[s.BaseKey()].Secrecy != nil
}
