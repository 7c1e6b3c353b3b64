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
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Limits of a timeline.
const (
	timelineEntries = 200 // unless the request has a limit
	timelineValues  = 3   // values that an entry shows
)

// timeline collects what happened to the host of a scope. Apart from unfinished work, it reads only what outlives the
// host, so deleting the host doesn't change it.
type timeline struct {
	c       *call
	r       state.Reader
	at      scope
	q       logQuery
	entries []spec.TimelineEntry

	causes  hostCauses
	actions map[string]bool // IDs of the rollouts whose action has an entry of its own
	// commands has the entries of the commands that a rollout has run, by the rollout's ID.
	commands map[string][]commandEntry
}

// showTimeline returns the most recent events in the history of a host, which may be deleted, oldest first. The query
// can filter them by kind and time.
func showTimeline(c *call, r state.Reader, at scope) (any, error) {
	q, err := parseLogQuery(c, r)
	if err != nil {
		return nil, err
	}

	if kinds := spec.TimelineKinds(); q.kind != "" && !slices.Contains(kinds, q.kind) {
		return nil, model.Errorf(model.Invalid, "kind is %.40q: specify one of %s", q.kind, strings.Join(kinds, ", "))
	}

	q.newest = true
	if !q.limited {
		q.limit = timelineEntries
	}

	state.Admit(r, at.org.ID)
	t := &timeline{
		c:        c,
		r:        r,
		at:       at,
		q:        q,
		actions:  map[string]bool{},
		commands: map[string][]commandEntry{},
		causes:   currentCauses(r, at.host),
	}

	// Entries are added newest first, and effects before their causes. Reversing them gives the order for equal times.
	t.addOpenChanges()
	t.addRunningActions()
	t.addHistory()
	t.addMachine()
	t.addAudit()
	slices.Reverse(t.entries)
	slices.SortStableFunc(t.entries, func(a, b spec.TimelineEntry) int { return cmp.Compare(a.Time, b.Time) })

	newest := append([]spec.TimelineEntry{}, t.entries[max(len(t.entries)-q.limit, 0):]...)
	return spec.Timeline{Count: len(newest), Items: newest}, nil
}

// add adds an entry if the request asks for it, and reports whether it did.
func (t *timeline) add(at time.Time, e spec.TimelineEntry) bool {
	inTime := !at.Before(t.q.rng.Since) && (t.q.rng.Until.IsZero() || at.Before(t.q.rng.Until))
	if !inTime || (t.q.kind != "" && t.q.kind != e.Kind) {
		return false
	}

	e.Time = model.FormatTime(at)
	t.entries = append(t.entries, e)
	return true
}

// hostCauses maps the IDs of the API requests that have caused work on a host to the ID of their rollout, or to "".
type hostCauses map[string]string

// currentCauses returns the causes of the rollouts that are still stored and include a host.
func currentCauses(r state.Reader, host *model.HostRow) hostCauses {
	causes := hostCauses{}
	for _, key := range state.Keys[model.RolloutRow](r, model.ObjectsOf(host.OrgID)) {
		// A rollout that was canceled before the host's turn has not changed it.
		row, ok := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(key, host.ID))
		if !ok || (row.State == model.RolloutCanceled && row.Started.IsZero()) {
			continue
		}

		if ro, _ := state.Get[model.RolloutRow](r, key); ro.Cause.Request != "" {
			causes[ro.Cause.Request] = ro.ID
		}
	}

	return causes
}

// add adds the causes of a history record.
func (causes hostCauses) add(rec *model.HistoryRecord) {
	for _, request := range rec.Requests {
		if _, known := causes[request]; !known {
			causes[request] = rec.Rollout()
		}
	}
}

// concerns reports whether an audit record is about a host: it names the host, or its request has caused work there.
func (causes hostCauses) concerns(rec *model.AuditRecord, hostID string) bool {
	_, isCause := causes[rec.Request]
	return rec.HostID == hostID || (isCause && rec.Refused == 0 && !rec.Read) ||
		slices.ContainsFunc(rec.Changes, func(change model.AuditChange) bool { return change.HostID == hostID })
}

// mayConcern is a fast test on an encoded audit record that is true whenever concerns is.
func (causes hostCauses) mayConcern(record []byte, hostID string) bool {
	_, rest, _ := bytes.Cut(record, []byte(`"request":"`))
	request, _, _ := bytes.Cut(rest, []byte(`"`))
	_, isCause := causes[string(request)]
	return isCause || bytes.Contains(record, []byte(hostID))
}

// addOpenChanges adds the changes that are not in the history yet.
func (t *timeline) addOpenChanges() {
	firstOpen := agents.FirstOpen(t.r, t.at.host.ID)
	open := agents.ByNumber(state.List[model.Change](t.r, model.OpenChangesOf(t.at.host.ID)))
	for _, change := range slices.Backward(open[max(len(open)-t.q.limit, 0):]) {
		rec := agents.DescribeChange(t.r, lookup.WithTasks(t.r, change))
		rec.Time = cmp.Or(change.Started, change.Created)
		rec.Message += "; " + agents.ChangeWaitReason(t.r, firstOpen, change)
		t.addRecord(&rec)
	}
}

// addRunningActions adds the actions on selections that are running on the host without a change, such as commands.
func (t *timeline) addRunningActions() {
	for _, ro := range state.List[model.RolloutRow](t.r, model.ActiveRolloutsOf(t.at.org.ID)) {
		row, ok := state.Get[model.RolloutHostRow](t.r, model.RolloutHostKey(ro.Key(), t.at.host.ID))
		if !ok || row.State != model.RolloutRunning || row.Awaits == "" {
			continue
		}

		rec := agents.DescribeExecution(ro, row.Awaits)
		rec.Time = row.Started
		rec.Result = row.State
		t.addRecord(&rec)
	}
}

// addHistory adds the host's newest history records. Their log is ordered by when work ended, while entries show when
// it started, so the end of the period can't narrow the search.
func (t *timeline) addHistory() {
	limit := len(t.entries) + t.q.limit
	seen := map[int]bool{} // numbers of changes; a late result replaces the earlier record
	notify.ReadHostHistory(t.r, t.at.host, state.LogRange{Since: t.q.rng.Since}, func(rec *model.HistoryRecord) bool {
		if !t.at.mayReadHistory(rec) || (rec.Change != nil && seen[*rec.Change]) {
			return true
		}

		if rec.Change != nil {
			seen[*rec.Change] = true
		}

		t.addRecord(rec)
		return len(t.entries) < limit
	})
}

func (t *timeline) addRecord(rec *model.HistoryRecord) {
	t.causes.add(rec)
	entry := spec.TimelineEntry{
		Kind:    string(rec.Kind),
		Message: rec.Message,
		Actor:   rec.Actor,
		Result:  string(rec.Result),
		Millis:  rec.Millis,
		Change:  rec.Change,
		Rollout: rec.Rollout(),
	}

	switch {
	case rec.Change != nil:
		entry.Message = fmt.Sprintf("change %d: %s", *rec.Change, rec.Message) + details(rec.Step, rec.Error)
	case rec.Kind == model.HistorySession:
		t.addSessionEnd(&entry, rec.Session)
	case rec.Kind == model.HistoryCommand && rec.Step != "":
		entry.Message = rec.Step + " for: " + rec.Message + details(rec.Error)
	case rec.Kind == model.HistoryCommand || rec.Kind == model.HistoryEdit:
		entry.Message += details(rec.Error)
		t.actions[entry.Rollout] = true
	}

	if rec.Reboot != "" {
		entry.Message += "; reboot " + string(rec.Reboot)
	}

	if t.add(rec.Started(), entry) && rec.Kind == model.HistoryCommand && rec.Step == "" {
		command := commandEntry{index: len(t.entries) - 1, suffix: strings.TrimPrefix(entry.Message, rec.Message)}
		t.commands[entry.Rollout] = append(t.commands[entry.Rollout], command)
	}
}

// details returns the parts that are not empty as a suffix for a message.
func details(parts ...string) string {
	parts = slices.DeleteFunc(parts, func(part string) bool { return part == "" })
	if len(parts) == 0 {
		return ""
	}

	return "; " + strings.Join(parts, ": ")
}

// addSessionEnd adds a session's duration to its entry, as long as the session's row is stored.
func (t *timeline) addSessionEnd(entry *spec.TimelineEntry, id string) {
	row, ok := state.Get[model.HostSessionRow](t.r, id)
	switch {
	case !ok:
	case row.Ended.IsZero():
		entry.Result = string(model.RolloutRunning)
	default:
		entry.Millis = row.Ended.Sub(row.Began).Milliseconds()
	}
}

func (t *timeline) addMachine() {
	machine, ok := state.Get[model.MachineTimeline](t.r, t.at.host.ID)
	if !ok {
		return
	}

	for _, e := range slices.Backward(machine.Entries) {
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

// addAudit adds the audited requests that concern the host: edits of the host or of something that reached it, reads of
// its machine, and refusals. It also adds the arguments to the commands that are in the timeline already.
func (t *timeline) addAudit() {
	filter := newLogFilter(t.at)
	secretKeys := currentSecretKeys(t.r, t.at.org.ID)
	limit := len(t.entries) + t.q.limit

	// A command may have been requested before the period.
	q := t.q
	if len(t.commands) > 0 {
		q.rng.Since = time.Time{}
	}

	q.scan(t.r, auditLog(t.at), -1, func(l state.LogRecord) bool {
		if !t.causes.mayConcern(l.Data, t.at.host.ID) {
			return true
		}

		rec, err := model.DecodeAudit(l.Data)
		if err == nil && filter.may(rec.EnvID, rec.HostID) && t.causes.concerns(&rec, t.at.host.ID) {
			rec.Changes = slices.DeleteFunc(rec.Changes, func(change model.AuditChange) bool {
				return !filter.may(change.EnvID, change.HostID)
			})

			notify.MaskLaterSecrets(&rec, secretKeys)
			t.addAuditRecord(l.Time, &rec)
		}

		return len(t.entries) < limit
	})
}

// addAuditRecord adds the entry for an audit record. It must have only the changes that the caller may see.
func (t *timeline) addAuditRecord(when time.Time, rec *model.AuditRecord) {
	entry := spec.TimelineEntry{Kind: spec.TimelineEdit, Actor: rec.Actor, Message: describeAudit(rec)}
	switch {
	case rec.Refused > 0:
		entry.Kind = spec.TimelineRefusal
		t.add(when, entry)
		return
	case rec.Read:
		// The history has the SSH sessions, but not the console and the machine's files.
		endpoint := t.c.srv.endpoints[rec.Action]
		isSession := rec.Action == "host.ssh.show" || rec.Action == "host.terminal.show"
		if endpoint.need == model.PermShell && !isSession {
			entry.Kind = spec.TimelineSession
			t.add(when, entry)
		}

		return
	case strings.HasPrefix(rec.Action, "boot."): // a request of the installer, which addMachine has added
		return
	}

	entry.Rollout = t.causes[rec.Request]
	if rec.Started != "" && rec.Started == entry.Rollout {
		entry.Message = cmp.Or(rec.Title+rec.Note, rec.Message)
		if t.actions[entry.Rollout] {
			t.addCommandLine(entry.Rollout, entry.Message)
			return
		}
	}

	// The title of an edit's rollout is more readable than the request's path. The message of an apply has its commit.
	isSite := strings.HasPrefix(rec.Action, "sites.")
	if ro, ok := state.Get[model.RolloutRow](t.r, model.RolloutKey(t.at.org.ID, entry.Rollout)); ok {
		when = ro.Created
		if ro.Edit != nil && !ro.Reverts && !isSite {
			entry.Message = ro.Title + approvalOf(ro, rec)
		}
	}

	entry.Message += changedValues(rec.Changes, t.at.host.ID, isSite)
	t.add(when, entry)
}

// approvalOf returns a suffix that names the approver of a rollout, or "". It takes the name from the audit record of
// the rollout's request, because the account may be gone.
func approvalOf(ro *model.RolloutRow, rec *model.AuditRecord) string {
	if !ro.Clearance.Approved || rec.Approver == "" {
		return ""
	}

	return " (approved by " + rec.Approver + ")"
}

// commandEntry refers to the entry of a command in a timeline.
type commandEntry struct {
	index  int
	suffix string // what follows the title in its message, such as the error
}

// addCommandLine replaces the title in the entries of a rollout's command with the message of its audit record, which
// starts with that title and has the masked arguments.
func (t *timeline) addCommandLine(rolloutID, message string) {
	for _, command := range t.commands[rolloutID] {
		t.entries[command.index].Message = message + command.suffix
	}
}

// describeAudit returns the text of an audit record in a timeline, such as "updated setting port of host web1".
func describeAudit(rec *model.AuditRecord) string {
	subject := auditSubject(rec)
	if subject == "" {
		return rec.Message
	}

	return pastTense(rec.Verb) + " " + readablePath(subject) + rec.Note
}

// readablePath turns a path such as environments/Prod/hosts/web1/settings/port into "setting port of host web1".
func readablePath(object string) string {
	object, file, isFile := strings.Cut(object, "/instance/files/")
	segments := strings.Split(object, "/")
	if len(segments) > 3 && segments[0] == "environments" && segments[2] == "hosts" {
		segments = segments[2:]
	}

	// No name follows these segments, and they have ComodIT's words.
	switch {
	case len(segments) < 3:
	case segments[2] == "instance":
		segments[2] = "machine"
	case segments[2] == "compliance":
		segments = append(slices.Delete(segments, 2, 3), "drift")
	}

	var levels []string
	for pair := range slices.Chunk(segments, 2) {
		if len(pair) == 2 {
			pair[0] = strings.TrimSuffix(pair[0], "s")
		}

		levels = append(levels, strings.Join(pair, " "))
	}

	if isFile {
		levels = append(levels, "file /"+file)
	}

	slices.Reverse(levels)
	return strings.Join(levels, " of ")
}

// pastTense returns what an action in a host's path, such as _restart, has done. It returns other verbs unchanged.
func pastTense(verb string) string {
	return cmp.Or(map[string]string{
		"adopt": "adopted", "cancel": "canceled", "clone": "cloned", "create_image": "created an image of",
		"disable": "disabled", "enable": "enabled", "forget": "forgot", "install": "installed",
		"manage": "started managing", "observe": "started observing", "off": "turned off", "patch": "patched",
		"pause": "paused", "reapply": "reapplied", "reboot": "rebooted", "restart": "restarted", "resume": "resumed",
		"retire": "retired", "retry": "retried", "run": "ran", "separate": "separated", "start": "started",
		"stop": "shut down", "update": "updated", "upgrade_agent": "upgraded the agent on",
	}[verb], verb)
}

// changedValues returns the old and new values of changed settings, in which secrets are masked, and of the fields of a
// host. If withKeys is set, each setting's key comes before its values.
func changedValues(changes []model.AuditChange, hostID string, withKeys bool) string {
	var values []string
	show := func(value json.RawMessage) string { return cmp.Or(fmt.Sprintf("%.60s", value), "(none)") }
	for _, change := range changes {
		for _, f := range change.Fields {
			difference := show(f.Before) + " -> " + show(f.After)
			isSetting := change.Kind == "setting" && f.Field == "value"
			switch {
			case isSetting && withKeys:
				values = append(values, path.Base(change.Object)+" "+difference)
			case isSetting:
				values = append(values, difference)
			case change.Kind == "host" && change.Action == "updated" && change.HostID == hostID:
				values = append(values, f.Field+" "+difference)
			}
		}
	}

	if len(values) == 0 {
		return ""
	}

	return ": " + strings.Join(values[:min(len(values), timelineValues)], ", ")
}
