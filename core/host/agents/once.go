package agents

import (
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// A command with once is planned for every host, as a task that only stores it on the machine. The commit that creates
// an order also decides who runs it: if nobody has, it claims the command in its OnceRow and adds the task that runs
// it. Other hosts get no order while that claim is open. Both are in one commit, so a new leader cannot choose a second
// host.

// maxOnceDigests is how many successful runs of one command are remembered.
const maxOnceDigests = 500

// maxOnceHistory is how many revisions are searched for the earlier texts of a command.
const maxOnceHistory = 100

// OnceCommands returns the commands with once among the tasks that are planned for a host, in order.
func OnceCommands(r state.Reader, host *model.HostRow, tasks []model.Task) (commands []model.OnceCommand) {
	for i := range tasks {
		if task := &tasks[i]; isOnceCommand(task) {
			commands = append(commands, model.OnceCommand{
				Row:    model.OnceKey(host.EnvID(), assigningRole(r, host.ID, task.AppID), task.AppID, task.Origin.Name),
				Digest: plan.OnceDigest(task),
				AppID:  task.AppID,
				Name:   task.Origin.Name,
			})
		}
	}

	return commands
}

func isOnceCommand(t *model.Task) bool { return t.Once && t.Verb == plan.VerbApply && t.Fail == "" }

// assigningRole returns the ID of the role that assigns an application to a host, or "" if there is none.
func assigningRole(r state.Reader, hostID, appID string) string {
	view := revision.ViewOf(r, hostID)
	for _, id := range lookup.Membership(view, hostID).Roles {
		if role, ok := state.Get[model.RoleRow](view, id); ok && slices.Contains(role.AppIDs, appID) {
			return id
		}
	}

	return ""
}

// HasRun reports whether a command with once has succeeded with its current text.
func HasRun(r state.Reader, command model.OnceCommand) bool {
	row, ok := state.Get[model.OnceRow](r, command.Row)
	return ok && slices.Contains(row.Done, command.Digest)
}

// claimOf returns the change that is running a command with once, or that has ended without a known outcome.
func claimOf(r state.Reader, command model.OnceCommand) (*model.Change, bool) {
	row, ok := state.Get[model.OnceRow](r, command.Row)
	if !ok || row.Claim.ChangeID == "" {
		return nil, false
	}

	return state.Get[model.Change](r, row.Claim.ChangeID)
}

// OnceWaitReason returns which of some commands with once another host is running, or "".
func OnceWaitReason(r state.Reader, hostID string, commands []model.OnceCommand) string {
	for _, command := range commands {
		if claim, ok := claimOf(r, command); ok && !claim.Done && claim.HostID != hostID && !HasRun(r, command) {
			return fmt.Sprintf("waits for %s to run the command %s", hostName(r, claim.HostID), command.Name)
		}
	}

	return ""
}

func hostName(r state.Reader, id string) string {
	if host, ok := state.Get[model.HostRow](r, id); ok {
		return host.Name
	}

	return id
}

// UncertainCommand returns the name of a command with once that a finished change may or may not have run, or "".
func UncertainCommand(r state.Reader, c *model.Change) string {
	for _, command := range c.Once {
		if claim, ok := claimOf(r, command); ok && claim.ID == c.ID && c.Done {
			return command.Name
		}
	}

	return ""
}

// claimOnceCommands makes a change that is about to be sent run each of its commands with once that has yet to run.
func claimOnceCommands(tx *state.Tx, changeID string) error {
	change, _ := EditChange(tx, changeID)

	// A change can get a second order after a restore, and keeps the decision from the first.
	if !change.Started.IsZero() {
		return nil
	}

	for _, command := range change.Once {
		if HasRun(tx, command) {
			continue
		}

		i := onceTask(change, command, true)
		if claim, ok := claimOf(tx, command); ok {
			change.Tasks[i].Fail = uncertainText(tx, command, claim)
			continue
		}

		// The task fails, because the rest of the change may depend on the command.
		if why := canceledReason(tx.Untracked(), change.HostID, &change.Tasks[i]); why != "" {
			change.Tasks[i].Fail = why
			continue
		}

		row, ok := state.Edit[model.OnceRow](tx, command.Row)
		if !ok {
			envID, _, _ := strings.Cut(command.Row, "/")
			row = &model.OnceRow{ID: command.Row, OrgID: change.OrgID, EnvID: envID}
		}

		if isOvertaken(revision.ViewOf(tx.Untracked(), change.HostID), &change.Tasks[i], row.Done) {
			addDone(row, command.Digest)
		} else {
			row.Claim = model.OnceClaim{ChangeID: change.ID, Digest: command.Digest}
			change.Tasks = plan.WithRun(change.Tasks, i)
		}

		if err := putOnce(tx, row); err != nil {
			return err
		}
	}

	return CreateChange(tx, change)
}

// isOvertaken reports whether reverts have led back to the text that a task stores, from a newer text whose digest is
// in done. The environment may have skipped the older text, for example in a promotion of several revisions.
//
// Being reached by a revert is not enough. The environment may not have run the reverted text either, or the revert
// may undo a rollback and so lead forward. In doubt the command runs.
func isOvertaken(view revision.View, task *model.Task, done []string) bool {
	if len(done) == 0 {
		return false
	}

	own := plan.OnceDigest(task)
	history := []string{own} // the newest text first
	var reverted []string
	for row, past := range view.Past(maxOnceHistory) {
		digest := plan.OnceDigest(plan.DeclaredTask(past, task))
		if digest == history[len(history)-1] {
			continue
		}

		// Only the reverts since the last ordinary edit count.
		if len(row.Undoes) > 0 && len(reverted) == len(history)-1 {
			reverted = append(reverted, digest)
		}

		if len(reverted) == 0 {
			return false
		}

		history = append(history, digest)
	}

	// The first appearance decides which text is older. The oldest may have appeared before the history begins.
	slices.Reverse(history)
	first := slices.Index(history, own)
	return first > 0 && slices.ContainsFunc(reverted, func(digest string) bool {
		return slices.Index(history, digest) > first && slices.Contains(done, digest)
	})
}

func addDone(row *model.OnceRow, digest string) {
	row.Done = append(slices.Clip(row.Done[max(len(row.Done)+1-maxOnceDigests, 0):]), digest)
}

// canceledReason returns why a host must not run the command with once that a task stores, if its text comes from a
// canceled revision. Otherwise it returns "". The host keeps such a revision, but the command acts for its whole role.
func canceledReason(r state.Reader, hostID string, task *model.Task) string {
	host, ok := state.Get[model.HostRow](r, hostID)
	if !ok {
		return ""
	}

	id := revision.CanceledRolloutOf(r, host)
	if id == "" || plan.OnceDigest(plan.DeclaredTask(revision.WithoutCanceled(r, host), task)) == plan.OnceDigest(task) {
		return ""
	}

	return fmt.Sprintf("command %s was not run, because it comes from the canceled rollout %s: revert that rollout, "+
		"or make its change again", task.Origin.Name, id)
}

// putOnce stores a row, unless its environment was deleted after the host had moved away from it.
func putOnce(tx *state.Tx, row *model.OnceRow) error {
	if _, ok := state.Get[model.EnvironmentRow](tx, row.EnvID); !ok {
		return nil
	}

	return state.Put(tx, row)
}

func uncertainText(r state.Reader, command model.OnceCommand, claim *model.Change) string {
	return fmt.Sprintf("command %s: nobody knows whether it has run in change %d of %s: find out, and then retry that "+
		"change, with --skip-interrupted if it has", command.Name, claim.OrderNum, hostName(r, claim.HostID))
}

// onceTask returns the number of the task that stores a command with once, or else of the task that runs it.
func onceTask(c *model.Change, command model.OnceCommand, stores bool) int {
	return slices.IndexFunc(c.Tasks, func(t model.Task) bool {
		isCommand := t.Once && t.AppID == command.AppID && t.Origin.Name == command.Name
		return isCommand && (t.Verb == plan.VerbApply) == stores
	})
}

// recordOnce ends the claims of a finished change, unless the outcome of the command is unknown.
func recordOnce(tx *state.Tx, c *model.Change) error {
	return endClaims(tx, c, func(run *model.Task) (ends, hasRun bool) {
		// All tasks of a risky change count as undone, also the ones that it never got to.
		isReached := c.FailedDownload == nil || run.OrderNum < *c.FailedDownload
		isUncertain := run.IsInterrupted() || (run.Outcome == model.OutcomeUndone && isReached) || run.HasExpired()
		return !isUncertain, run.Status() == model.TaskOK
	})
}

// resolveOnce ends the claims that a change has kept because their outcome is unknown. Call it when a user retries the
// change, which must have its tasks. tookEffect is set if the user says that the interrupted task has run.
func resolveOnce(tx *state.Tx, c *model.Change, tookEffect bool) error {
	return endClaims(tx, c, func(*model.Task) (ends, hasRun bool) { return true, tookEffect })
}

// endClaims asks decide about each task with which a change has claimed a command, and stores the answers.
func endClaims(tx *state.Tx, c *model.Change, decide func(run *model.Task) (ends, hasRun bool)) error {
	for _, command := range c.Once {
		row, ok := state.Edit[model.OnceRow](tx, command.Row)
		if !ok || row.Claim.ChangeID != c.ID {
			continue
		}

		ends, hasRun := decide(&c.Tasks[onceTask(c, command, false)])
		if !ends {
			continue
		}

		if hasRun {
			addDone(row, row.Claim.Digest)
		}

		row.Claim = model.OnceClaim{}
		if err := state.Put(tx, row); err != nil {
			return err
		}
	}

	return nil
}
