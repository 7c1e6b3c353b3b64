package rollout

import (
	"cmp"
	"crypto/rand"
	"errors"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// nextUnreleased decides the next step of a rollout whose revisions are not released yet. It proceeds in waves until no
// reachable host is left, and then releases the revisions.
func (w World) nextUnreleased(r state.Reader, s status) step {
	ro := *s.RolloutRow
	if reason := w.ownerReason(r, s); reason != "" && ro.Halt == "" {
		return s.pause(reason + ": resume the rollout to become its owner, or cancel it")
	}

	ro.Windows = slices.DeleteFunc(slices.Clone(ro.Windows), func(id string) bool {
		return ro.Clearance.Emergency || !delivery.IsWindowClosed(r, id)
	})
	if len(ro.Windows) < len(s.Windows) {
		return step{rollout: &ro}
	}

	if next := w.nextWave(r, s); next.rollout != nil || !next.at.IsZero() {
		return next
	}

	if ro.Halt != "" || s.hasTurnsBeforeRelease(r) {
		return step{}
	}

	if reason := s.evidence(r).barReason(); reason != "" {
		return s.stop(model.StopUntried, reason)
	}

	finish := func(found []string) func(*state.Tx, *model.RolloutRow) error { return s.finish(r, found) }
	return step{rollout: &ro, finish: finish}
}

// hasTurnsBeforeRelease reports whether the release has to wait for some of the rollout's hosts.
func (s status) hasTurnsBeforeRelease(r state.Reader) bool {
	isReachable := func(row *model.RolloutHostRow) bool { return !s.isAbsent(r, row) }
	return len(s.awaited(r))+len(s.recovering()) > 0 || slices.ContainsFunc(s.in(model.RolloutPending), isReachable)
}

// isAboutToRelease reports whether a rollout's revisions are released without another turn, although hosts are waiting.
func (s status) isAboutToRelease(r state.Reader) bool {
	if !s.Unreleased || s.Halt != "" || len(s.Windows) > 0 || s.hasTurnsBeforeRelease(r) {
		return false
	}

	return s.has(model.RolloutSucceeded) || s.correctsHolder(r)
}

// ownerReason explains why a rollout's owner may no longer release its revisions, or returns "". An owner who could
// only propose them relies on the approver's permission to deploy.
func (w World) ownerReason(r state.Reader, s status) string {
	owner := s.Clearance.OwnedBy
	if owner.IsNobody() {
		return ""
	}

	grants := w.Grants.Get(r, owner, s.OrgID)
	if !grants.Anywhere().Has(model.PermEdit) {
		return access.LacksReason(r, owner, s.OrgID, model.PermEdit)
	}

	if approver := s.Clearance.Approver; approver != "" {
		grants = grants.Union(w.Grants.Get(r, model.Actor{UserID: approver}, s.OrgID))
	}

	if grants.Everywhere().Has(model.PermDeploy) {
		return ""
	}

	for _, row := range s.in(model.RolloutPending) {
		if host, ok := state.Get[model.HostRow](r, row.HostID); ok && !grants.OnHost(host).Has(model.PermDeploy) {
			return "its owner " + owner.Name + " may no longer deploy to all remaining hosts"
		}
	}

	return ""
}

// finish is step.finish for a rollout that has no host left that it could start.
func (s status) finish(r state.Reader, found []string) func(*state.Tx, *model.RolloutRow) error {
	// Somebody must have tried the revisions, unless they change no host at all.
	isUntried := s.has(model.RolloutPending) || s.has(model.RolloutRunning)
	switch {
	case len(found) > 0:
		return listFound(found)
	case len(s.Windows) > 0:
		return nil
	case s.has(model.RolloutSucceeded):
		return delivery.Release
	case (s.has(model.RolloutFailed) || s.has(model.RolloutCanceled) || s.hasUnacceptedLoss()) && !isUntried:
		return stopWithoutSuccess
	case isUntried && !s.correctsHolder(r):
		return nil
	}

	return delivery.Release
}

func stopWithoutSuccess(tx *state.Tx, ro *model.RolloutRow) error {
	ro.Stop(model.StopFailure, "no host has succeeded")
	return notify.Organization(tx, model.NoticeError, ro.OrgID, "rollout "+ro.ID, ro.Title+" has stopped: "+ro.Reason)
}

const defaultOrderTTL = 24 * time.Hour

// errNoOrder aborts a turn whose change cannot be sent.
var errNoOrder = errors.New("its agent can't accept changes right now: retry it")

// onceRunningError aborts a turn whose change has a command with once that another host is running.
type onceRunningError struct{ commands []model.OnceCommand }

func (onceRunningError) Error() string { return "another host is running a command with once" }

// giveTurn moves a host's view to include the revisions of ro, plans its change and creates the order, all in one
// commit. If the order came later, a host that went offline in between could receive a revision that was canceled by
// then.
func (w World) giveTurn(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	// The host may have gone offline, or received another change, after the step was decided.
	if (status{RolloutRow: ro}).waitReason(tx, row) != "" {
		return nil
	}

	if !delivery.HasMachine(tx, row.HostID) {
		return skipHost(tx, row, needless(errNoMachine)) // a new machine starts from the released state
	}

	if row.Failing != model.FailingThis && delivery.FailingIn(tx, ro, row.HostID) == model.FailingOther {
		row.Failing = model.FailingOther
	}

	next := *ro // so that ro is unchanged after an error
	err := tx.Atomic(func() error { return w.startTurn(tx, &next, *row) })
	if running, ok := errors.AsType[onceRunningError](err); ok {
		row.Once = running.commands
		return state.Put(tx, row)
	}

	if err != nil {
		return failHost(tx, ro, row, err)
	}

	*ro = next
	return nil
}

// startTurn gives a host its turn in a rollout of unreleased revisions. In one commit, it moves the host's view, plans
// its change and creates the order, so that no value waits for an agent while it can still be canceled.
func (w World) startTurn(tx *state.Tx, ro *model.RolloutRow, row model.RolloutHostRow) error {
	// A host that is failing these revisions must also finish its failed tasks.
	isFailing := row.Failing == model.FailingThis
	hasFailedBefore := row.State == model.RolloutFailed
	var retry []string
	if isFailing {
		retry = delivery.ChangesToRetry(tx, ro, row.HostID)
	}

	awaitsSeveral := len(delivery.AwaitedReturns(tx, row.HostID)) > 1
	if err := delivery.TakeTurn(tx, ro, row.HostID, retry); err != nil {
		return err
	}

	changes := changesOfTurn(tx, &row)
	if len(changes) == 0 && (len(retry) > 0 || hasFailedBefore) && delivery.HasFailuresToFinish(tx, ro, row.HostID) {
		return errors.New(cmp.Or(plan.HostDecisionReason(tx, row.HostID),
			"it still has failed tasks, and nothing in this rollout repairs them: see muster host show"))
	}

	// A host that is back for another turn still has to pass the rollout's checks, even without a change. It Follows if
	// it links to a host that had its turn later.
	isBack := isFailing || hasFailedBefore || row.Follows
	if len(changes) == 0 && !isBack {
		row.Changes = nil
		if err := skipHost(tx, &row, needless("nothing changes there")); err != nil {
			return err
		}

		return delivery.EnlistOwn(tx, ro) // the hosts that link to this one may have changes
	}

	markRunning(&row, ro)
	row.Started = tx.Now()
	if err := releaseHeldChanges(tx, ro, &row, changes); err != nil {
		return err
	}

	// If several rollouts restore applications that one change removes, only the last turn can send it.
	if awaitsSeveral && len(delivery.AwaitedReturns(tx, row.HostID)) > 0 {
		return nil
	}

	return w.orderTurn(tx, ro, &row)
}

// changesOfTurn returns the unsent changes that were waiting for a host's turn, and those that the turn has planned.
func changesOfTurn(tx *state.Tx, row *model.RolloutHostRow) []*model.Change {
	waiting := slices.DeleteFunc(agents.ChangesOf(tx, row), func(c *model.Change) bool { return !isUnsent(c) })
	planned := slices.DeleteFunc(delivery.OwnChanges(tx), func(c *model.Change) bool { return c.HostID != row.HostID })
	return append(waiting, planned...)
}

// orderTurn creates the order for a host's next change, if that belongs to the rollout. It returns errNoOrder or a
// onceRunningError if the change cannot be sent now, and the whole turn is then discarded.
func (w World) orderTurn(tx *state.Tx, ro *model.RolloutRow, row *model.RolloutHostRow) error {
	first := agents.FirstOpen(tx, row.HostID)
	if first == nil || !slices.Contains(first.Rollouts(), ro.Key()) {
		return nil
	}

	if agents.OnceWaitReason(tx, row.HostID, first.Once) != "" {
		return onceRunningError{first.Once}
	}

	_, created, err := agents.NextOrder(tx, row.HostID, rand.Text(), tx.Term(), cmp.Or(w.OrderTTL, defaultOrderTTL))
	if err == nil && !created {
		return errNoOrder
	}

	return err
}

func hasFailures(r state.Reader, hostID string) bool { return len(plan.HostFailures(r, hostID)) > 0 }
