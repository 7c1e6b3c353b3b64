package rollout

import (
	"iter"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// The verbs that control a rollout.
const (
	VerbPause  = "pause"
	VerbResume = "resume"
	VerbCancel = "cancel"
	VerbRetry  = "retry"
	VerbRevert = "revert"
)

// status is a rollout together with the rows of its hosts, from which its state is derived.
type status struct {
	*model.RolloutRow
	rows       []*model.RolloutHostRow
	planning   bool
	allSkipped bool // it is the run of a workflow, and none of its hosts could take part
	action     Action

	earlierAssignments []*model.UnreleasedRow // see delivery.EarlierAssignments
	checksDependents   bool                   // the result of isRoundDue, for all hosts
}

// load reads the hosts of a rollout. An open rollout from before a restore is presented as paused, even though its
// stored row is not.
func load(r state.Reader, ro *model.RolloutRow) status {
	s := status{
		RolloutRow: ro,
		rows:       state.List[model.RolloutHostRow](r, model.ObjectsOf(ro.Key())),
		planning:   isPlanning(r, ro),
		action:     actionOf(ro),
	}
	s.earlierAssignments = delivery.EarlierAssignments(r, ro)

	s.checksDependents = s.isRoundDue(r)
	s.allSkipped = ro.Workflow != nil && !slices.ContainsFunc(s.rows, func(row *model.RolloutHostRow) bool {
		return row.State != model.RolloutSkipped || hadNothingToDo(ro, row)
	})
	if halt := ro.HaltIn(r.Epoch()); halt != ro.Halt && s.state().Open() {
		restored := *ro
		restored.Halt = halt
		restored.Reason = "the cluster was restored or began a new epoch: " +
			"check that it was not canceled or reverted meanwhile"
		s.RolloutRow = &restored
	}

	return s
}

// isPlanning reports whether hosts are still being added to a rollout.
func isPlanning(r state.Reader, ro *model.RolloutRow) bool {
	if ro.LastPlan == "" || ro.Unlisted > 0 {
		return ro.Unlisted > 0
	}

	_, deferred := state.Get[model.DeferredPlan](r, ro.LastPlan)
	return deferred
}

// stateOf returns the state of a host. A failed one that is to be retried is pending.
func (s status) stateOf(row *model.RolloutHostRow) model.RolloutState {
	if s.retries(row) {
		return model.RolloutPending
	}

	return row.State
}

// retries reports whether a host has failed and a retry was requested afterwards.
func (s status) retries(row *model.RolloutHostRow) bool {
	return row.State == model.RolloutFailed && row.Attempt < s.Attempt
}

// where returns the rows that satisfy a condition.
func (s status) where(cond func(*model.RolloutHostRow) bool) []*model.RolloutHostRow {
	return slicesx.Filter(s.rows, cond)
}

func (s status) in(want model.RolloutState) []*model.RolloutHostRow {
	return s.where(func(row *model.RolloutHostRow) bool { return s.stateOf(row) == want })
}

func (s status) has(want model.RolloutState) bool {
	return slices.ContainsFunc(s.rows, func(row *model.RolloutHostRow) bool { return s.stateOf(row) == want })
}

// state derives the state of the rollout from its hosts. A stopped rollout still counts as running until its running
// hosts have finished.
func (s status) state() model.RolloutState {
	running := s.has(model.RolloutRunning) || slices.ContainsFunc(s.rows, s.retries) || s.isRecovering() ||
		s.checksDependents
	open := s.planning || s.Unreleased || running || s.has(model.RolloutPending)
	switch {
	case open && (s.Halt == model.RolloutPaused || (s.Halt == model.RolloutStopped && !running)):
		return s.Halt
	case open:
		return model.RolloutRunning
	case s.Outcome != "":
		return s.Outcome
	case s.has(model.RolloutFailed) || s.allSkipped || len(s.BrokenDependents()) > 0:
		return model.RolloutFailed
	case s.has(model.RolloutCanceled):
		return model.RolloutCanceled
	}

	return model.RolloutSucceeded
}

// StateOf returns the state of a rollout on all its hosts. It is "" if the rollout does not exist.
func StateOf(r state.Reader, orgID, id string) model.RolloutState {
	ro, ok := state.Get[model.RolloutRow](r, model.RolloutKey(orgID, id))
	if !ok {
		return ""
	}

	return load(r, ro).state()
}

// ListOpen returns the rollouts of all organizations in which work remains, the oldest of each first.
func ListOpen(r state.Reader) (open []*model.RolloutRow) {
	for _, org := range lookup.Organizations(r) {
		for _, ro := range slices.Backward(mayBeOpen(r, org.ID)) {
			if load(r, ro).state().Open() {
				open = append(open, ro)
			}
		}
	}

	return open
}

// mayBeOpen returns the rollouts of an organization that could be open, newest first: the active ones, and the ones
// with an unfinished host or deferred plan. It uses indexes, and reads no other rollouts.
func mayBeOpen(r state.Reader, orgID string) (rollouts []*model.RolloutRow) {
	keys := state.Keys[model.RolloutRow](r, model.ActiveRolloutsOf(orgID))
	for _, host := range state.Keys[model.RolloutHostRow](r, model.OpenRolloutHostsOf(orgID)) {
		keys = append(keys, path.Dir(host))
	}

	for _, p := range state.List[model.DeferredPlan](r, model.DeferredPlansOf(orgID)) {
		keys = append(keys, p.Rollout)
	}

	rollouts = state.GetAll[model.RolloutRow](r, model.Union(keys))
	slices.SortFunc(rollouts, func(a, b *model.RolloutRow) int { return strings.Compare(a.Position(), b.Position()) })
	return rollouts
}

// newest yields the rollouts of an organization after a position, or all for "", the newest first.
func newest(r state.Reader, orgID, after string) iter.Seq[*model.RolloutRow] {
	return state.InOrder[model.RolloutRow](r, model.ObjectsOf(orgID), model.RolloutsByPosition(orgID), after)
}

// verbs returns the verbs, such as pause or retry, that are possible for the rollout in its current state, regardless
// of permissions.
func (s status) verbs(r state.Reader) []string {
	current := s.state()
	verbs := []string{}
	canceling := s.Halt == model.RolloutCanceled

	// After the cluster was restored from a snapshot, the Runner must first fail the hosts whose command may already
	// have run. Any verb would mark the rollout as current, and skip that.
	if s.restoredExecutions(r) {
		return verbs
	}

	add := func(verb string, possible bool) {
		if possible {
			verbs = append(verbs, verb)
		}
	}

	add(VerbPause, current == model.RolloutRunning && s.Halt == "")
	add(VerbResume, current.Open() && !canceling && (s.Halt != "" || s.isStalled(r)))
	add(VerbCancel, current.Open() && !canceling && !s.isReleased())
	isAbandoned := s.ReplacedBy != "" || canceling || (s.Workflow != nil && s.Outcome != "")
	add(VerbRetry, s.hasRetriable(r) && current != model.RolloutPaused && !isAbandoned)
	add(VerbRevert, s.ReplacedBy == "" && (s.Edit != nil || s.action.reversible))
	return verbs
}

// isReleased reports whether the rollout delivers revisions that are the state for new hosts.
func (s status) isReleased() bool {
	return s.Edit != nil && !s.Unreleased && s.Outcome == ""
}

// check returns Conflict if a verb is not possible now.
func (s status) check(r state.Reader, verb string) error {
	verbs := s.verbs(r)
	if slices.Contains(verbs, verb) {
		return nil
	}

	why := "its state is " + string(s.state())
	switch {
	case verb == VerbRevert && s.ReplacedBy == "":
		why = "it does not change the desired state"
	case verb == VerbCancel && s.isReleased():
		why = "its revisions are released"
	case s.Halt == model.RolloutCanceled:
		why = "it is being canceled"
	case s.ReplacedBy != "":
		why = "it was " + string(s.Outcome) + " by rollout " + s.ReplacedBy
	case verb == VerbRetry && !s.has(model.RolloutFailed):
		why = "no host has failed"
	case verb == VerbRetry && !s.hasRetriable(r):
		why = "there is nothing to retry, because later changes have repaired its hosts"
	}

	if len(verbs) > 0 {
		why += "; you can " + strings.Join(verbs, " or ") + " it"
	}

	return model.Errorf(model.Conflict, "cannot %s rollout %s: %s", verb, s.ID, why)
}

// Control pauses, resumes or cancels a rollout, or retries its failed hosts, and returns the updated row. If hostID is
// not empty, only that host is retried. It returns a Conflict error if the verb is not possible in the rollout's state.
//
// Control only records the request, and the Runner does the work. The hosts are read without tracking, so that their
// progress does not conflict with the transaction.
func Control(tx *state.Tx, old *model.RolloutRow, verb, hostID string) (*model.RolloutRow, error) {
	current := load(tx.Before(), old)
	if err := current.check(tx.Before(), verb); err != nil {
		return nil, err
	}

	ro := *current.RolloutRow

	// Active makes the Runner look at the rollout. The epoch counts restores of the cluster, and a rollout from an
	// earlier one counts as paused. Clearing Expires gives unreachable hosts a new deadline.
	ro.Active = true
	ro.Epoch = tx.Epoch()
	ro.Expires = time.Time{}
	ro.Continues = false
	switch verb {
	case VerbPause:
		ro.Halt = model.RolloutPaused
		ro.Reason = ""
	case VerbResume:
		if err := current.resume(tx, &ro); err != nil {
			return nil, err
		}
	case VerbCancel:
		ro.Halt = model.RolloutCanceled
		ro.Outcome = model.RolloutCanceled
		ro.Reason = ""
		if err := orchestrate.CancelRevisions(tx, &ro); err != nil {
			return nil, err
		}
	default:
		// Only VerbRetry is left, because check has rejected unknown verbs.
		if err := current.requestRetry(tx, &ro, hostID); err != nil {
			return nil, err
		}
	}

	return &ro, state.Put(tx, &ro)
}

// resume lets a rollout continue, and adds the hosts that it has yet to find. The caller stores ro.
func (s status) resume(tx *state.Tx, ro *model.RolloutRow) error {
	found, err := findNewHosts(tx, ro)
	if err != nil {
		return err
	}

	if s.hasLostApprover(tx.Before()) {
		ro.Clearance.Approved = false
		ro.Clearance.Approver = ""
		s.RolloutRow = ro
	}

	// The remaining hosts must pass their environments' approval rules again.
	if err := s.declareRemainingHosts(tx, found...); err != nil {
		return err
	}

	// Resuming a rollout that stopped by itself accepts the failed and unreachable hosts so far.
	if ro.Halt != model.RolloutPaused {
		ro.Accepted = ro.Wave
		ro.Inherits = nil
		ro.SkipsStuck = ro.SkipsStuck || s.isStuck(tx.Before())
		if err := s.stopWaitingForRecovery(tx); err != nil {
			return err
		}
	}

	ro.Halt = ""
	ro.Reason = ""
	return delivery.ListHosts(tx, ro, found)
}

// isStuck reports whether the order keeps hosts waiting until a person acts. A rollout that has stopped for another
// reason is not stuck yet, so resuming it does not give up the order.
func (s status) isStuck(r state.Reader) bool {
	return (s.Halt == "" && s.stuckRole(r) != "") || (s.StoppedBy(model.StopUnlisting) && s.hasFailedUnlisting(r))
}

// stopWaitingForRecovery lets other hosts go before the unreachable ones that were failing the rollout's revisions.
func (s status) stopWaitingForRecovery(tx *state.Tx) error {
	for _, waiting := range s.recovering() {
		row, ok := state.Edit[model.RolloutHostRow](tx, waiting.Key())
		if !ok || row.State != model.RolloutPending || !s.isAbsent(tx.Before(), row) {
			continue
		}

		row.Failing = ""
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}

// requestRetry marks the failed hosts of a rollout, or only the host with hostID, to be retried. A failed host is
// retried when its attempt number is lower than the rollout's. The caller stores ro.
func (s status) requestRetry(tx *state.Tx, ro *model.RolloutRow, hostID string) error {
	// A retry must pass the environments' gates (approvals and maintenance windows), even if the original request
	// bypassed them as an emergency.
	ro.Clearance.Emergency = false
	s.RolloutRow = ro

	// The remaining hosts follow once the retried ones have succeeded.
	ro.Continues = ro.Halt == model.RolloutStopped && ro.InWaves() && ro.Workflow == nil
	if ro.Workflow != nil {
		ro.Halt = ""
		ro.Reason = ""

		// The gates must also count the hosts that run commands on behalf of others.
		gate.Declare(tx, ro.Workflow.OtherHosts(), nil)
	}

	if ro.Continues || ro.Workflow != nil {
		if err := s.declareRemainingHosts(tx); err != nil {
			return err
		}
	}

	if hostID == "" {
		ro.Attempt++
		return nil
	}

	row, ok := state.Edit[model.RolloutHostRow](tx, model.RolloutHostKey(ro.Key(), hostID))
	if !ok || row.State != model.RolloutFailed {
		return model.Errorf(model.Conflict, "that host has not failed in rollout %s", ro.ID)
	}

	row.Attempt = ro.Attempt - 1
	return state.Put(tx, row)
}

// Preview returns the hosts on which Control would resume or retry a rollout. The plan is empty for other verbs.
func (v Viewer) Preview(ro *model.RolloutRow, verb, hostID string) model.Plan {
	s, _ := v.visible(v.load(ro))
	var out model.Plan
	var rows []*model.RolloutHostRow
	switch verb {
	case VerbResume:
		out.Description = "Resume: " + v.title(s)
		rows = s.in(model.RolloutPending)
	case VerbRetry:
		out.Description = "Retry: " + v.title(s)
		rows = slices.DeleteFunc(s.in(model.RolloutFailed), func(row *model.RolloutHostRow) bool {
			return hostID != "" && row.HostID != hostID
		})
		if s.Halt == model.RolloutStopped {
			rows = append(rows, s.in(model.RolloutPending)...)
		}
	}

	for _, h := range v.hosts(s, rows) {
		out.Selected = append(out.Selected, h.Environment+"/"+h.Host)
	}

	out.Count = len(rows)
	return out
}

// Revert cancels what remains of the original rollout, and starts a new rollout that restores the earlier desired state
// on the hosts that it reached. An edit is reverted by writing the old rows back. An action is reverted by running each
// host's recorded undo, for which checkPermission checks the caller's permission.
//
// It returns the new rollout and, if it reverts an action in a dry run, a preview of the effect. It returns a Conflict
// error if the rollout cannot be reverted, an Unavailable error while changes are still being planned, and any error
// from checkPermission.
func (w World) Revert(
	tx *state.Tx,
	original *model.RolloutRow,
	waves model.Waves,
	checkPermission func(*model.HostRow, *model.HostAction) error,
) (ro *model.RolloutRow, preview model.Plan, err error) {
	current := load(tx.Before(), original)
	if err := current.check(tx.Before(), VerbRevert); err != nil {
		return nil, preview, err
	}

	if current.planning && original.Action != nil {
		return nil, preview, model.Errorf(model.Unavailable,
			"a write is still being planned: pause rollout %s now, or try again in a moment", original.ID)
	}

	ro = delivery.NewRollout(tx, original.OrgID)
	ro.Replaces = original.ID
	ro.Reverts = true
	ro.Title = revertTitle(original.Title)
	if err := markReverted(tx, *original, ro.ID); err != nil {
		return nil, preview, err
	}

	if original.Edit != nil {
		return ro, preview, orchestrate.RevertRevisions(tx, ro, original.Revisions, waves)
	}

	hosts, err := current.hostsWithUndo(tx.Before(), checkPermission)
	if err != nil {
		return nil, preview, err
	}

	ro.Action = &model.HostAction{Action: actionRevert}
	ro.Subjects = original.Subjects
	if preview, err = w.start(tx, ro, hosts, waves); err != nil {
		return nil, preview, err
	}

	return ro, preview, orchestrate.MarkReverted(tx, ro, original.Revisions)
}

// RevertRevision reverts one revision, and returns the rollout that delivers the earlier values. If the revision is the
// only one of its rollout, that is the same as Revert. Otherwise the rollout's other revisions stay, and an open
// rollout is joined. The errors are the same as for Revert.
func (w World) RevertRevision(
	tx *state.Tx, row *model.RevisionRow, waves model.Waves, checkPermission func(*model.HostRow, *model.HostAction) error,
) (*model.RolloutRow, model.Plan, error) {
	original, ok := state.Get[model.RolloutRow](tx, model.RolloutKey(row.OrgID, row.Rollout))
	switch {
	case row.RevertedBy != "":
		return nil, model.Plan{}, model.Errorf(model.Conflict, "this revision was already reverted")
	case ok && len(original.Revisions) == 1 && original.ReplacedBy == "":
		return w.Revert(tx, original, waves, checkPermission)
	case row.Before == "":
		return nil, model.Plan{}, model.Errorf(model.Conflict,
			"the rollout of this revision has expired: make the opposite change instead")
	}

	ro := delivery.NewRollout(tx, row.OrgID)
	ro.Replaces = row.Rollout
	ro.Reverts = true
	ro.Title = revertTitle(row.Title)
	return ro, model.Plan{}, orchestrate.RevertRevisions(tx, ro, []string{row.ID}, waves)
}

// revertTitle returns the title for the revert of a change, which may be a revert itself.
func revertTitle(title string) string {
	const prefix = "Revert: "
	return prefix + strings.TrimPrefix(title, prefix)
}

// markReverted stores a rollout as reverted by another one. The Runner then cancels its remaining hosts.
func markReverted(tx *state.Tx, ro model.RolloutRow, revertID string) error {
	ro.Active = true
	ro.Halt = model.RolloutCanceled
	ro.Reason = ""
	ro.Outcome = model.RolloutReverted
	ro.ReplacedBy = revertID
	if err := orchestrate.CancelRevisions(tx, &ro); err != nil {
		return err
	}

	return state.Put(tx, &ro)
}

// hostsWithUndo returns the existing hosts for which the rollout recorded an undo, or the first error from may.
func (s status) hostsWithUndo(
	r state.Reader, may func(*model.HostRow, *model.HostAction) error,
) (hosts []*model.HostRow, err error) {
	for _, row := range s.rows {
		h, ok := state.Get[model.HostRow](r, row.HostID)
		if !ok || row.Undo == nil {
			continue
		}

		if err := may(h, row.Undo); err != nil {
			return nil, err
		}

		hosts = append(hosts, h)
	}

	return hosts, nil
}
