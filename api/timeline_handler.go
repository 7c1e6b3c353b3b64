package api

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of a timeline.
const (
	timelineEntries = 200 // unless the request has a limit
	timelineValues  = 3   // settings whose values an entry shows
)

// timeline collects what happened to the host of a scope.
type timeline struct {
	c       *call
	r       state.Reader
	at      scope
	q       logQuery
	entries []spec.TimelineEntry
}

// showTimeline returns the most recent events in a host's history, oldest first: edits, actions, provisioning steps,
// changes, drift and notifications. The query can filter them by kind and time. For a deleted host, only the
// provisioning steps remain.
func showTimeline(c *call, r state.Reader, at scope) (any, error) {
	q, err := parseLogQuery(c, r)
	if err != nil {
		return nil, err
	}

	kinds := []string{
		spec.TimelineProvisioning, spec.TimelineEdit, spec.TimelineChange, spec.TimelineDrift, spec.TimelineNotice,
	}
	if q.kind != "" && !slices.Contains(kinds, q.kind) {
		return nil, model.Errorf(model.Invalid, "kind is %.40q: specify one of %s", q.kind, strings.Join(kinds, ", "))
	}

	q.newest = true
	if !q.limited {
		q.limit = timelineEntries
	}

	t := &timeline{c: c, r: r, at: at, q: q, entries: []spec.TimelineEntry{}}
	if at.host == nil {
		t.addMachine(lookup.DeletedHostTimeline(r, at.env.ID, c.params["host"]))
	} else {
		// The sort below is stable, so adding edits first puts causes before effects that have the same time.
		t.addEdits()
		t.addActions()
		if machine, ok := state.Get[model.MachineTimeline](r, at.host.ID); ok {
			t.addMachine(machine)
		}

		t.addChanges()
		t.addNotices()
	}

	slices.SortStableFunc(t.entries, func(a, b spec.TimelineEntry) int { return cmp.Compare(a.Time, b.Time) })
	newest := t.entries[max(len(t.entries)-q.limit, 0):]
	return spec.Timeline{Count: len(newest), Items: newest}, nil
}

// add adds an entry if the request asks for it.
func (t *timeline) add(at time.Time, e spec.TimelineEntry) {
	inTime := !at.Before(t.q.rng.Since) && (t.q.rng.Until.IsZero() || at.Before(t.q.rng.Until))
	if inTime && (t.q.kind == "" || t.q.kind == e.Kind) {
		e.Time = model.FormatTime(at)
		t.entries = append(t.entries, e)
	}
}

// scan calls f with the newest records of a log, until it has added enough entries.
func (t *timeline) scan(log string, f func(l state.LogRecord)) {
	from := len(t.entries)
	t.q.scan(t.r, log, maxLogScanned, func(l state.LogRecord) bool {
		f(l)
		return len(t.entries)-from < t.q.limit
	})

	slices.Reverse(t.entries[from:])
}

// addEdits adds the audited requests that edited the host, and those that edited something else and thereby changed the
// host, such as a setting of its environment.
func (t *timeline) addEdits() {
	filter := newLogFilter(t.at)

	// A request changed the host if it started a rollout, the set of resulting changes, that includes the host.
	rolloutOfRequest := map[string]*model.RolloutRow{}
	t.eachRollout(func(rolloutRow *model.RolloutRow, host *model.RolloutHostRow) {
		// A rollout that was canceled before the host's turn has not changed it.
		if host.State != model.RolloutCanceled || !host.Started.IsZero() {
			rolloutOfRequest[rolloutRow.Cause.Request] = rolloutRow
		}
	})

	t.scan(auditLog(t.at), func(l state.LogRecord) {
		rec, err := model.DecodeAudit(l.Data)
		if err != nil || rec.Read || !filter.may(rec.EnvID, rec.HostID) {
			return
		}

		// Actions on selections are added by addActions, and an installer's reports by addMachine.
		rolloutRow := rolloutOfRequest[rec.Request]
		concernsHost := rec.HostID == t.at.host.ID || (rolloutRow != nil && rolloutRow.Action == nil)
		if !concernsHost || strings.HasPrefix(rec.Message, installerAudit) {
			return
		}

		when := l.Time
		entry := spec.TimelineEntry{Kind: spec.TimelineEdit, Actor: rec.Actor, Message: rec.Message}
		if rolloutRow != nil {
			when = rolloutRow.Created
			entry.Rollout = rolloutRow.ID
		}

		// Prefer the title of the edit's rollout to the audit message.
		if rolloutRow != nil && rolloutRow.Edit != nil && !rolloutRow.Reverts {
			entry.Message = rolloutRow.Title
		}

		// The title of an apply does not name the settings.
		entry.Message += changedValues(filter.doc(&t.q, l, rec), rolloutRow != nil && rolloutRow.Site != "")
		t.add(when, entry)
	})
}

// changedValues returns the values of the settings in an audit record, in which secrets are masked. If withKeys
// is set, each setting's key comes before its values.
func changedValues(rec spec.AuditLog, withKeys bool) string {
	var values []string
	show := func(value json.RawMessage) string { return cmp.Or(fmt.Sprintf("%.60s", value), "(none)") }
	for _, ch := range rec.Changes {
		key := ""
		if withKeys {
			key = path.Base(ch.Object) + " "
		}

		for _, f := range ch.Fields {
			if ch.Kind == "setting" && f.Field == "value" && len(values) < timelineValues {
				values = append(values, key+show(f.Before)+" -> "+show(f.After))
			}
		}
	}

	if len(values) == 0 {
		return ""
	}

	return ": " + strings.Join(values, ", ")
}

func (t *timeline) eachRollout(f func(*model.RolloutRow, *model.RolloutHostRow)) {
	for _, key := range state.Keys[model.RolloutRow](t.r, model.ObjectsOf(t.at.org.ID)) {
		if row, ok := state.Get[model.RolloutHostRow](t.r, model.RolloutHostKey(key, t.at.host.ID)); ok {
			ro, _ := state.Get[model.RolloutRow](t.r, key)
			f(ro, row)
		}
	}
}

// addActions adds the actions on selections that were carried out on the host.
func (t *timeline) addActions() {
	t.eachRollout(func(ro *model.RolloutRow, row *model.RolloutHostRow) {
		if ro.Action != nil && !row.Started.IsZero() {
			t.add(ro.Created, spec.TimelineEntry{
				Kind:    spec.TimelineEdit,
				Actor:   ro.Actor,
				Message: ro.Title + " (on a selection)",
				Result:  string(row.State),
				Rollout: ro.ID,
			})
		}
	})
}

func (t *timeline) addMachine(machine *model.MachineTimeline) {
	for _, e := range machine.Entries {
		t.add(e.Start, spec.TimelineEntry{
			Kind:    spec.TimelineProvisioning,
			Message: strings.TrimSuffix(e.Step+": "+e.Text, ": "),
			Actor:   e.Actor,
			Result:  string(e.Result),
			Millis:  e.Millis,
			Step:    e.Step,
			Attempt: e.Attempt,
		})
	}
}

// addChanges adds the host's most recent changes with their results. It reads them newest first so that it can stop at
// the limit, and then reverses them.
//
// A change is a numbered list of tasks for the host's agent.
func (t *timeline) addChanges() {
	firstOpen := agents.FirstOpen(t.r, t.at.host.ID)
	start := len(t.entries)
	defer func() { slices.Reverse(t.entries[start:]) }()

	// The 0 is the lowest change number to include.
	for change := range agents.NewestChanges(t.r, t.at.host.ID, 0) {
		if len(t.entries)-start == t.q.limit || (t.q.kind != "" && t.q.kind != spec.TimelineChange) {
			return
		}

		entry := spec.TimelineEntry{
			Kind:   spec.TimelineChange,
			Actor:  change.Actor,
			Change: &change.OrderNum,
			Result: "succeeded",
		}

		entry.Message = fmt.Sprintf("change %d: %s", change.OrderNum, change.Description)
		if ro, ok := state.Get[model.RolloutRow](t.r, change.Rollout); ok {
			entry.Rollout = ro.ID
		}

		switch {
		case !change.Done:
			entry.Result = "pending"
			entry.Message += "; " + agents.ChangeWaitReason(t.r, firstOpen, change)
		case change.Failed() && change.Canceled:
			entry.Result = "canceled"
		case change.Failed():
			entry.Result = "failed"
			entry.Message += t.failure(change)
		}

		if change.Done && !change.Started.IsZero() {
			entry.Millis = change.Ended.Sub(change.Started).Milliseconds()
		}

		t.add(cmp.Or(change.Started, change.Created), entry)
	}
}

// failure describes the first failed task of a change.
func (t *timeline) failure(c *model.Change) string {
	for _, task := range agents.VisibleTasks(lookup.WithTasks(t.r, c), t.c.sees(t.r, t.at)) {
		if task.Status == model.TaskError {
			return fmt.Sprintf("; %s: %.300s", task.Description, task.Error)
		}
	}

	return ""
}

// addNotices adds the host's lines of the notification log, such as drift that came and went. Changes have entries of
// their own.
func (t *timeline) addNotices() {
	t.scan(model.NotificationLogOf(t.at.org.ID), func(l state.LogRecord) {
		var rec model.LogRecord
		if !bytes.Contains(l.Data, []byte(t.at.host.ID)) ||
			json.Unmarshal(l.Data, &rec) != nil || rec.HostID != t.at.host.ID {
			return
		}

		_, text, _ := strings.Cut(rec.Message, ": ") // after the name of the host
		switch {
		case strings.HasPrefix(text, "applications/"):
			t.add(l.Time, spec.TimelineEntry{Kind: spec.TimelineDrift, Message: text})
		case !strings.HasPrefix(text, "change "):
			t.add(l.Time, spec.TimelineEntry{Kind: spec.TimelineNotice, Message: text})
		}
	})
}
