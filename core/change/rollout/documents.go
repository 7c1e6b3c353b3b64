package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// allSkipped is the reason shown for a run that counts as failed although none of its hosts failed.
const allSkipped = "all its hosts were skipped"

// deletedFailure is the error shown for a host whose failed change is gone, if the history doesn't have it either.
const deletedFailure = "its change failed, and was deleted since"

// Viewer builds the API documents of an organization's rollouts for one caller, and hides what the caller may not see.
type Viewer struct {
	State state.Reader
	OrgID string
	// Grants holds the caller's permissions.
	Grants access.Grants
	// See reports which settings and secrets the caller may see.
	See resolve.See
	// WithEffects makes Hosts say what each host has changed, which requires reading all its tasks.
	WithEffects bool

	index *revision.Index // shared by the documents of one list; nil otherwise
}

func (v Viewer) mayRead(envID, hostID string) bool {
	return v.Grants.At(envID, hostID).Has(model.PermView)
}

func (v Viewer) mayExecute(envID, hostID string) bool {
	return v.Grants.At(envID, hostID).Has(model.PermShell)
}

// mayEdit reports whether the caller would be allowed to propose an edit.
func (v Viewer) mayEdit(edit *model.Edit) bool {
	isForbidden := func(owner model.Owner) bool { return !v.Grants.AtOwner(v.State, owner).Has(model.PermEdit) }
	mayEditApplications := v.Grants.At("", "").Has(model.PermEdit)
	return (!edit.Applications || mayEditApplications) && !slices.ContainsFunc(edit.Owners, isForbidden)
}

// revisionIndex returns the index that numbers the organization's revisions.
func (v Viewer) revisionIndex() *revision.Index {
	if v.index != nil {
		return v.index
	}

	return revision.NewIndex(v.State, v.OrgID)
}

// Get returns a rollout. It returns a NotFound error if there is none, or if the caller may see none of its hosts.
// For the ID of a run with stages, it returns the rollout of the current stage.
func (v Viewer) Get(id string) (*model.RolloutRow, error) {
	if run, ok := v.StagedRun(id); ok {
		id = currentRollout(run)
	}

	if ro, ok := state.Get[model.RolloutRow](v.State, model.RolloutKey(v.OrgID, id)); ok {
		// A caller who may see all hosts sees every rollout, so don't read the hosts just to find that out.
		if v.Grants.IsUniform() && v.mayRead("", "") {
			return ro, nil
		}

		if _, visible := v.visible(v.load(ro)); visible {
			return ro, nil
		}
	}

	return nil, model.Errorf(model.NotFound,
		"there is no such rollout: use an id from muster rollout list, or the header X-Muster-Rollout of a write")
}

// CountActive counts, by state, the visible rollouts that the Runner manages. Edits whose changes were sent without
// waves are not among them.
func (v Viewer) CountActive() map[model.RolloutState]int {
	counts := map[model.RolloutState]int{}
	for _, ro := range state.List[model.RolloutRow](v.State, model.ActiveRolloutsOf(v.OrgID)) {
		if s, visible := v.visible(v.load(ro)); visible {
			counts[s.state()]++
		}
	}

	return counts
}

// load returns a rollout with its hosts, including the selected ones that have no row yet.
func (v Viewer) load(ro *model.RolloutRow) status {
	s := load(v.State, ro)
	if ro.Unlisted == 0 {
		return s
	}

	ids, err := state.DecodedContent[[]string](v.State, ro.OrgID, ro.Selected)
	if err != nil {
		return s // the Runner reports it
	}

	for i, id := range (*ids)[:ro.Unlisted] {
		_, superseded := state.Get[model.RolloutHostRow](v.State, model.RolloutHostKey(ro.Key(), id))
		if h, ok := state.Get[model.HostRow](v.State, id); ok && !superseded {
			s.rows = append(s.rows, selectedHost(ro, h, i))
		}
	}

	return s
}

// placeOf returns the environment's id and the name of a host: the present ones, unless it was deleted.
func (v Viewer) placeOf(row *model.RolloutHostRow) (envID, name string) {
	if h, ok := state.Get[model.HostRow](v.State, row.HostID); ok {
		return h.EnvID(), h.Name
	}

	return row.EnvID, row.Name
}

// permitted returns the rollout's hosts for which the permission check may passes.
func (v Viewer) permitted(s status, may func(envID, hostID string) bool) []*model.RolloutHostRow {
	if v.Grants.IsUniform() && may("", "") {
		return s.rows
	}

	return s.where(func(row *model.RolloutHostRow) bool {
		envID, _ := v.placeOf(row)
		return may(envID, row.HostID)
	})
}

// visible returns s with only the hosts that the caller may read, and reports whether the caller may see the rollout at
// all. If its hosts are not known, that depends on where the request was made.
func (v Viewer) visible(s status) (status, bool) {
	unknown := len(s.rows) == 0 || (s.planning && s.Action == nil)
	s.rows = v.permitted(s, v.mayRead)
	return s, len(s.rows) > 0 || (unknown && v.mayRead(s.Cause.EnvID, s.Cause.HostID))
}

// May reports whether the caller may apply a verb to a rollout. That requires a permission on all of its hosts, which
// depends on the verb. Canceling or reverting revisions edits the desired state, so the caller must be allowed to make
// the same edit.
func (v Viewer) May(ro *model.RolloutRow, verb string) bool { return v.may(v.load(ro), verb) }

func (v Viewer) may(s status, verb string) bool {
	if s.Edit != nil && (verb == VerbRevert || verb == VerbCancel) && !v.mayEdit(s.Edit) {
		return false
	}

	// A revert is a new revision, which the access check holds for approval if necessary.
	if s.Edit != nil && verb == VerbRevert {
		return true
	}

	permission := s.permissionTo(verb)
	isAllowed := func(envID, hostID string) bool {
		has := v.Grants.At(envID, hostID)

		// Whoever may start a command may also stop it.
		return has.Has(permission) || (s.action.Permission == model.PermShell && has.Has(model.PermShell))
	}

	if len(s.rows) == 0 || (s.planning && s.Action == nil) {
		return isAllowed(s.Cause.EnvID, s.Cause.HostID) && (s.Edit == nil || v.mayEdit(s.Edit))
	}

	if s.Workflow != nil && verb != VerbPause && verb != VerbCancel && !v.mayContinue(s) {
		return false
	}

	return len(v.permitted(s, isAllowed)) == len(s.rows)
}

// permissionTo returns the permission that a verb requires on each host of the rollout.
func (s status) permissionTo(verb string) model.Permission {
	switch {
	case verb == VerbPause:
		return model.PermOperate
	case s.Edit != nil, s.action.Permission == model.PermEdit:
		return model.PermDeploy
	case verb == VerbCancel:
		return model.PermOperate
	}

	return cmp.Or(s.action.Permission, model.PermOperate)
}

// Describe returns the document of a rollout.
func (v Viewer) Describe(ro *model.RolloutRow) model.Rollout {
	all := v.load(ro)
	s, _ := v.visible(all)
	return v.describe(all, s)
}

// describe builds the API document of a rollout. all has every host, and visible only the hosts that the caller may
// read. The state and counts cover visible, while the possible verbs, such as pause or retry, depend on all. Details
// that could reveal hidden hosts are omitted.
func (v Viewer) describe(all, visible status) model.Rollout {
	doc := model.Rollout{
		ID:          visible.ID,
		Description: v.title(visible),
		Actor:       visible.Actor,
		Created:     model.FormatTime(visible.Created),
		State:       visible.state(),
		Planning:    visible.planning,
		Hosts:       len(visible.rows),
		Waves:       visible.Waves,
		Wave:        visible.Wave,
		ReplacedBy:  visible.ReplacedBy,
		Revisions:   v.revisionIndex().Numbers(visible.Revisions...),
		Released:    all.isReleased(),
		Actions:     slices.DeleteFunc(all.verbs(v.State), func(verb string) bool { return !v.may(all, verb) }),
	}

	doc.ByEnvironment = slices.ContainsFunc(visible.rows, func(row *model.RolloutHostRow) bool {
		return visible.EffectiveWaves(row.EnvID) != visible.Waves
	})

	isElsewhere := func(row *model.RolloutHostRow) bool { return row.EnvID != visible.rows[0].EnvID }
	if doc.ByEnvironment && !slices.ContainsFunc(visible.rows, isElsewhere) {
		doc.Waves = visible.EffectiveWaves(visible.rows[0].EnvID)
		doc.ByEnvironment = false
	}

	// Cause says where the request was made.
	if v.mayRead(visible.Cause.EnvID, visible.Cause.HostID) {
		doc.Request = visible.Cause.Request
		doc.Environment = lookup.EnvironmentName(v.State, visible.Cause.EnvID)
	}

	if len(visible.rows) == len(all.rows) { // the query may name hidden hosts
		doc.Selector = visible.Selector
	}

	if visible.Workflow != nil {
		doc.Workflow = visible.Workflow.Name
	}

	if visible.Reverts {
		doc.Reverts = visible.Replaces
	}

	// The canary, the host that goes first, is stored by ID. It is shown by name, and only if the caller may read it.
	doc.Waves.Canary = ""
	ended := visible.Created
	count := map[model.RolloutState]int{}
	for _, row := range visible.rows {
		count[v.shownState(visible, row)]++
		if row.Ended.After(ended) {
			ended = row.Ended
		}

		if row.HostID == visible.Waves.Canary {
			doc.Waves.Canary = v.fullName(row)
		}
	}

	doc.Counts = model.RolloutCounts{
		Pending:   count[model.RolloutPending],
		Running:   count[model.RolloutRunning],
		Succeeded: count[model.RolloutSucceeded],
		Failed:    count[model.RolloutFailed],
		Canceled:  count[model.RolloutCanceled],
		Skipped:   count[model.RolloutSkipped],
	}

	if doc.State.Open() {
		doc.Reason = cmp.Or(v.openReason(all, visible, doc.State), v.BrokenReason(all.RolloutRow))
		doc.CatchingUp = visible.isCatchingUp(v.State)
		return doc
	}

	doc.Ended = model.FormatTime(ended)
	if visible.Outcome == "" {
		doc.Reason = cmp.Or(v.BrokenReason(all.RolloutRow), v.UncheckedReason(all.RolloutRow))
	}

	if visible.allSkipped && visible.Outcome == "" {
		doc.Reason = allSkipped
	}

	if doc.State == model.RolloutReplaced {
		doc.Reason = v.overwrittenReason(visible.RolloutRow)
	}

	return doc
}

// overwrittenReason names the revision that has overwritten a value of the revision with which a replaced rollout
// started. It returns "" if the rollout's successors deliver all those values.
func (v Viewer) overwrittenReason(ro *model.RolloutRow) string {
	if len(ro.Revisions) == 0 {
		return ""
	}

	own := ro.Revisions[len(ro.Revisions)-1]
	row, ok := state.Get[model.RevisionRow](v.State, model.RevisionKey(v.OrgID, own))
	if !ok {
		return ""
	}

	overwriter := v.overwriterOf(row)
	if overwriter == "" {
		return ""
	}

	index := v.revisionIndex()
	return fmt.Sprintf("revision %d has overwritten values of revision %d", index.Number(overwriter), index.Number(own))
}

// overwriterOf returns the ID of a revision that has joined the rollout of row and overwritten one of its values, or
// "".
func (v Viewer) overwriterOf(row *model.RevisionRow) string {
	// A revision always names the last rollout that has taken it over.
	ro, ok := state.Get[model.RolloutRow](v.State, model.RolloutKey(v.OrgID, row.Rollout))
	if !ok {
		return ""
	}

	return revision.OverwrittenBy(v.State, v.OrgID, row.ID, ro.Revisions[slices.Index(ro.Revisions, row.ID)+1:])
}

// openReason returns why an open rollout in the state current is not making normal progress, or "" if it is.
func (v Viewer) openReason(all, s status, current model.RolloutState) string {
	switch {
	case s.Workflow != nil && s.Outcome != "":
		return "canceled: steps that have started finish first"
	case s.Halt == "" && runWaitReason(s.RolloutRow) != "":
		return runWaitReason(s.RolloutRow)
	case s.Halt == model.RolloutCanceled || s.Outcome == model.RolloutCanceled:
		return "canceled: hosts that have begun finish first"
	case current == model.RolloutStopped && s.StoppedBy(model.StopUnlisting):
		return s.Reason + ": repair it, or resume the rollout to continue anyway"
	case current == model.RolloutStopped && s.NeedsDecision():
		return s.Reason
	case current == model.RolloutStopped && s.Wave > 0 && !all.has(model.RolloutFailed) && !s.StoppedBy(model.StopPlan):
		return repairedReason
	case current == model.RolloutStopped || current == model.RolloutPaused:
		return s.Reason
	case s.checksDependents:
		return checkingDependents
	case len(s.Windows) > 0 && !all.has(model.RolloutPending) && !all.has(model.RolloutRunning):
		return "it is released when the next maintenance window opens"
	}

	if role := all.stuckRole(v.State); role != "" {
		return "hosts wait for the role " + role + ", which no reachable host provides: wait for one, or resume without it"
	}

	switch {
	case all.isStalled(v.State) && len(all.awaited(v.State)) == 0:
		return "the hosts that must go first are unreachable: wait for them, or resume without them"
	case all.isStalled(v.State):
		return "hosts became unreachable during their wave: wait for them, or resume without them"
	}

	return ""
}

// title returns the rollout's description for the caller. It is generic if the rollout changes settings that the caller
// may not see.
func (v Viewer) title(s status) string {
	switch {
	case s.Action != nil:
		return s.Title
	case s.Edit != nil && !slices.ContainsFunc(s.Edit.Owners, func(o model.Owner) bool { return !v.See(o, false) }):
		return s.Title + v.commitSubject(s.RolloutRow)
	case s.Edit != nil || !v.mayRead(s.Cause.EnvID, s.Cause.HostID):
		return "Change settings that you may not see"
	case len(s.rows) == 1 && s.rows[0].HostID == s.Cause.HostID:
		return s.Title + " on " + s.rows[0].Name
	}

	return cmp.Or(s.Cause.Message, s.Title)
}

// commitSubject returns " (SUBJECT)" for the commit that a rollout applies or reverts. It returns "" if there is none,
// or if the caller may not read the organization.
func (v Viewer) commitSubject(ro *model.RolloutRow) string {
	if len(ro.Revisions) == 0 || !v.mayRead("", "") {
		return ""
	}

	row, ok := state.Get[model.RevisionRow](v.State, model.RevisionKey(v.OrgID, ro.Revisions[len(ro.Revisions)-1]))
	if ok && row.Reverts != "" {
		row, ok = state.Get[model.RevisionRow](v.State, model.RevisionKey(v.OrgID, row.Reverts))
	}

	if !ok || row.Source.Message == "" {
		return ""
	}

	subject, _, _ := strings.Cut(row.Source.Message, "\n")
	return " (" + subject + ")"
}

// shownState returns the state of a host for users. Unlike stateOf, it shows a running host as pending until its change
// is sent or its agent starts the execution.
func (v Viewer) shownState(s status, row *model.RolloutHostRow) model.RolloutState {
	if row.State == model.RolloutRunning && row.Turn == nil {
		_, waits := unclaimed(v.State, row)
		if changes := agents.ChangesOf(v.State, row); waits || (len(changes) > 0 && isUnsent(changes[0])) {
			return model.RolloutPending
		}
	}

	return s.stateOf(row)
}

// StateOpen selects the rollouts that are running, paused or stopped.
const StateOpen model.RolloutState = "open"

// Filter selects rollouts. Empty fields select all.
type Filter struct {
	State        model.RolloutState
	Actor        string
	EnvID        string // only rollouts with a visible host in this environment
	Since, Until time.Time
}

// List returns up to limit visible rollouts that match f, newest first. after is "" for the first page. If there are
// more results, last is the position to pass as after for the next page.
func (v Viewer) List(f Filter, after string, limit int) (docs []model.Rollout, last string) {
	v.index = v.revisionIndex()
	rollouts := newest(v.State, v.OrgID, after)
	if f.selectsOnlyOpen() { // avoid reading thousands of finished rollouts
		rollouts = slices.Values(mayBeOpen(v.State, v.OrgID))
	}

	for ro := range rollouts {
		// All remaining rollouts are even older.
		if ro.Created.Before(f.Since) {
			break
		}

		onEarlierPage := after != "" && ro.Position() <= after
		if onEarlierPage || !f.matchesRow(ro) {
			continue
		}

		all := v.load(ro)
		s, visible := v.visible(all)

		// A rollout that turned out to affect no host is not worth listing, unless it is a revert.
		empty := len(s.rows) == 0 && !s.planning && !s.Reverts && !s.InWaves()
		if !visible || empty || !f.matchesState(s.state()) || !v.isInEnvironment(s, f.EnvID) {
			continue
		}

		if len(docs) == limit {
			return docs, last
		}

		docs = append(docs, v.describe(all, s))
		last = ro.Position()
	}

	return docs, ""
}

// isInEnvironment reports whether a rollout has a host in an environment, or envID is "". Until its hosts are known,
// that depends on where the request was made.
func (v Viewer) isInEnvironment(s status, envID string) bool {
	if envID == "" || (len(s.rows) == 0 && s.Cause.EnvID == envID) {
		return true
	}

	return slices.ContainsFunc(s.rows, func(row *model.RolloutHostRow) bool {
		hostEnvID, _ := v.placeOf(row)
		return hostEnvID == envID
	})
}

func (f Filter) selectsOnlyOpen() bool {
	return f.State == StateOpen || (f.State != "" && f.State.Open())
}

// matchesRow checks Until and Actor, which does not require loading the rollout's hosts.
func (f Filter) matchesRow(ro *model.RolloutRow) bool {
	return (f.Until.IsZero() || ro.Created.Before(f.Until)) && (f.Actor == "" || ro.Actor == f.Actor)
}

func (f Filter) matchesState(current model.RolloutState) bool {
	return f.State == "" || f.State == current || (f.State == StateOpen && current.Open())
}

func newestFirst(rollouts []*model.RolloutRow) []*model.RolloutRow {
	slices.SortFunc(rollouts, func(a, b *model.RolloutRow) int {
		return cmp.Or(b.Created.Compare(a.Created), cmp.Compare(b.ID, a.ID))
	})
	return rollouts
}

// Hosts returns the hosts of a rollout that are in a state, or all for "", by environment and name.
func (v Viewer) Hosts(ro *model.RolloutRow, want model.RolloutState) []model.RolloutHost {
	s, _ := v.visible(v.load(ro))
	return v.hosts(s, s.where(func(row *model.RolloutHostRow) bool { return want == "" || v.shownState(s, row) == want }))
}

func (v Viewer) hosts(s status, rows []*model.RolloutHostRow) (docs []model.RolloutHost) {
	gates := newPacer(v.State, s.RolloutRow)
	order := s.fullSequence(v.State)
	for _, row := range rows {
		doc := v.host(s, row)
		if s.stateOf(row) == model.RolloutPending && s.Halt == "" {
			doc.Reason = cmp.Or(gates.waitReason(row), order.waitOf(row).reason, doc.Reason)
		}

		if agent, ok := state.Find[model.Agent](v.State, model.AgentOfHost(row.HostID)); ok && doc.State.Open() {
			doc.Offline = agents.IsOffline(v.State, agent)
		}

		if v.WithEffects && doc.State == model.RolloutSucceeded {
			doc.Effects = v.effects(row)
		}

		if s.mayPatch() {
			addPatching(v.State, &doc, row)
		}

		docs = append(docs, doc)
	}

	v.restoreDeleted(s, rows, docs)
	slices.SortFunc(docs, func(a, b model.RolloutHost) int {
		return cmp.Or(cmp.Compare(a.Environment, b.Environment), cmp.Compare(a.Host, b.Host))
	})
	return docs
}

// maxEffects is how many of the tasks that have changed a host are described.
const maxEffects = 8

// effects returns the tasks that have changed a host, or nil if they are unknown. Whether a task has changed something
// can reveal a secret, so it also returns nil unless the caller may see the secrets of the changes.
func (v Viewer) effects(row *model.RolloutHostRow) *model.HostEffects {
	changes := agents.ChangesOf(v.State, row)
	if len(changes) == 0 || len(changes) < len(row.Changes) {
		return nil
	}

	effects := &model.HostEffects{Tasks: []string{}}
	var notes []string
	for _, change := range changes {
		if !v.See.Secrets(change.Secrets) {
			return nil
		}

		for _, task := range lookup.WithTasks(v.State, change).Tasks {
			notes = append(notes, logWarnings(task.Output)...)
			if !task.Changed {
				continue
			}

			notes = append(notes, task.Remarks.EditNote)
			description := plan.DescribeEffect(&task)
			switch {
			case slices.Contains(effects.Tasks, description):
			case len(effects.Tasks) < maxEffects:
				effects.Tasks = append(effects.Tasks, description)
			default:
				effects.More++
			}
		}
	}

	// Warnings and the copies of manual edits have their own limit, so that a long change doesn't hide them.
	notes = slices.DeleteFunc(notes, func(note string) bool { return note == "" })
	shown := min(len(notes), maxEffects)
	effects.Tasks = append(effects.Tasks, notes[:shown]...)
	effects.More += len(notes) - shown
	return effects
}

// maxWarning is the length in bytes to which a warning is cut among a host's effects.
const maxWarning = 300

// logWarnings returns the lines of a task's masked output that warn about errors in a service's log.
func logWarnings(output string) (warnings []string) {
	for line := range strings.SplitSeq(output, "\n") {
		if strings.HasPrefix(line, resourcetype.LogWarningPrefix) {
			warnings = append(warnings, model.CutText(model.PlainText(line), maxWarning))
		}
	}

	return warnings
}

// turnReason returns why a pending host has not started, if nothing else is in its way.
func turnReason(row *model.RolloutHostRow) string {
	if row.Leaving {
		return document.ListWaitReason(row)
	}

	return "waits for the rollout to reach it"
}

// host builds the API document of one host in a rollout. For a pending or running host it says what the host is waiting
// for, and for a failed host which task failed and why.
func (v Viewer) host(s status, row *model.RolloutHostRow) model.RolloutHost {
	envID, name := v.placeOf(row)
	doc := model.RolloutHost{
		UUID:        row.HostID,
		Environment: lookup.EnvironmentName(v.State, envID),
		Host:        name,
		State:       v.shownState(s, row),
		Wave:        row.Wave,
		Started:     model.FormatTime(row.Started),
		Ended:       model.FormatTime(row.Ended),
		Changes:     append([]int{}, row.Changes...),
		Check:       row.Check,
	}

	// An execution is a command, such as a health check, that the agent runs independently of its changes.
	switch execution, isAwaited := agents.ExecutionOf(v.State, row, row.Awaits); {
	case isAwaited && row.State == model.RolloutRunning:
		doc.Reason = agents.ExecutionWaitReason(v.State, execution)
	case s.stateOf(row) == model.RolloutPending && s.Halt != "" && !s.retries(row):
		doc.Reason = "the rollout is " + string(s.Halt)
	case s.stateOf(row) == model.RolloutPending:
		doc.Reason = cmp.Or(s.waitReason(v.State, row), turnReason(row))
	case row.State == model.RolloutRunning && row.Retirement == model.RetirementLeaving:
		doc.Reason = leavingWaitReason(v.State, row)
	case row.State == model.RolloutRunning && checkWaitReason(row) != "":
		doc.Reason = checkWaitReason(row)
	case row.State == model.RolloutRunning:
		if change, _ := v.findStep(&doc, row, model.TaskPending); change != nil {
			doc.Reason = agents.ChangeWaitReason(v.State, agents.FirstOpen(v.State, row.HostID), change)
		}
	case row.State == model.RolloutFailed:
		change, task := v.findStep(&doc, row, model.TaskError)
		doc.Error = cmp.Or(row.Reason, task.Error, deletedFailure)
		doc.ChangeDeleted = row.Reason == "" && change == nil
		if change != nil {
			doc.Failure = lookup.WithTasks(v.State, change).Failure(nil).For(v.See.Secrets)
			doc.RetryAt = plan.RetryTime(v.State, change)
		}
	default:
		doc.Reason = row.Reason
	}

	// Only the hosts of a workflow run have a Turn.
	if row.Turn != nil {
		v.addTurn(&doc, s, row)
	}

	return doc
}

// findStep finds the first task with the status want in a host's changes, and describes it in doc.Step. It returns the
// task, as the caller may see it, and its change. The change is nil if there is no such task.
func (v Viewer) findStep(
	doc *model.RolloutHost, row *model.RolloutHostRow, want model.TaskStatus,
) (*model.Change, model.Task) {
	for _, c := range agents.ChangesOf(v.State, row) {
		tasks := agents.VisibleTasks(lookup.WithTasks(v.State, c), v.See)
		i := model.FirstTask(tasks, want)
		if i < 0 {
			continue
		}

		doc.Step = fmt.Sprintf("%d of %d: %s", i+1, len(tasks), tasks[i].Title())
		if want == model.TaskPending && v.See.Secrets(c.Secrets) {
			i, doc.Step = agents.CurrentStep(v.State, c, tasks)
		}

		return c, tasks[i]
	}

	return nil, model.Task{}
}

// Limits of the hosts that Progress describes.
const (
	maxFailures = 50
	maxWaits    = 10
)

// Progress returns the document of a rollout with a summary for someone who is waiting for it, including a few hosts
// that the rollout is waiting for. Apart from Hidden, it covers only the hosts that the caller may read.
func (v Viewer) Progress(ro *model.RolloutRow) model.RolloutProgress {
	all := v.load(ro)
	visible, _ := v.visible(all)
	out := model.RolloutProgress{Rollout: v.describe(all, visible)}
	out.Failed = out.Counts.Failed
	out.Pending = out.Counts.Pending + out.Counts.Running
	out.Processed = out.Hosts - out.Pending

	// More hosts or checks may follow, so the rollout must not look finished.
	awaitsLeader := (visible.Unreleased || all.checksDependents) && out.Pending == 0 && out.State != model.RolloutStopped
	if awaitsLeader || (visible.planning && visible.Action == nil && visible.Unlisted == 0) {
		out.Pending++
	}

	waiting := visible.holdingUp(v.State)
	out.Blocked = v.isBlocked(visible, waiting)
	out.Missed = v.missed(visible)
	out.Hidden = v.hiddenState(all, visible)
	if out.Pending == 0 {
		out.Conflicts = v.conflicts(visible)
	}

	for _, host := range v.hosts(visible, waiting[:min(len(waiting), maxWaits)]) {
		if host.State != model.RolloutRunning { // its change has not been sent
			host.Step = ""
		}

		out.Waiting = append(out.Waiting, model.RolloutWait{
			Environment: host.Environment,
			Host:        host.Host,
			Waiting:     cmp.Or(host.Reason, "the platform is working on it"),
			Step:        host.Step,
			Offline:     host.Offline,
		})
	}

	return out
}
