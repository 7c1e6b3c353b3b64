package agents

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// SyncState is an agent's verified report after a restore. It says what the agent had done when the new epoch began,
// and lists the orders that it accepted above the requested sequence number.
type SyncState struct {
	Epoch       uint64 // epoch of the request
	Above       uint64 // the request asked for the orders above this sequence
	Journal     string // id of its journal
	Floor       uint64 // finished orders up to this sequence may be missing
	Highest     uint64 // sequence of the highest accepted order
	Complete    bool   // Orders contains all orders that the agent's digest covers
	Orders      []HeldOrder
	AlertsReset uint64 // the agent reports drift from alerts up to this sequence again; 0: it cannot

	// Resources has what the agent manages. Those that the state has no record of are strays.
	Resources []plan.Stray
}

// HeldOrder is an order that an agent has accepted.
type HeldOrder struct {
	ID           string
	ChangeID     string // "": not reported
	ChangeNum    int    // orderNum of the change
	ChangeDigest string // Change.Digest when the order was created
	Epoch        uint64
	Term         uint64
	Sequence     uint64
	Issued       time.Time
	Expires      time.Time
	Done         bool
	Total        int           // number of its steps
	Steps        []StepOutcome // those that have ended
}

// AgentInSync reports whether an agent may receive orders, which is the case if it enrolled in this epoch or has
// reported its SyncState. Until then, it may already have run changes that the restored state shows as open. An unknown
// agent is in sync.
func AgentInSync(r state.Reader, agentID string) bool {
	row, ok := state.Get[model.AgentSync](r, agentID)
	return !ok || row.Epoch == r.Epoch()
}

// OutOfSync returns the ids of the agents that have not reported their sync state in this epoch.
func OutOfSync(r state.Reader) []string {
	return slices.DeleteFunc(state.Keys[model.Agent](r, model.AllAgents), func(id string) bool {
		return AgentInSync(r, id)
	})
}

// KnownUpTo returns the sequence number up to which the state has the results of all orders to an agent. After a
// restore, the agent is asked for the orders above it.
func KnownUpTo(r state.Reader, a *model.Agent) uint64 {
	l, ok := state.Get[model.AgentSync](r, a.ID)
	if !ok {
		return 0
	}

	known := l.LastSequence
	for _, o := range state.List[model.Order](r, model.OpenOrderOf(a.HostID)) {
		if o.AgentID == a.ID {
			known = min(known, max(o.Sequence, 1)-1)
		}
	}

	return known
}

// BlockedReason returns why a host gets no orders even if its agent is connected, or "".
func BlockedReason(r state.Reader, hostID string) string {
	if why := Problem(r, hostID); why != "" {
		return why
	}

	a, ok := state.Find[model.Agent](r, model.AgentOfHost(hostID))
	if !ok || AgentInSync(r, a.ID) {
		return ""
	}

	const since = "the cluster was restored, and the agent has not reported yet what it did since the backup"
	if p, ok := state.Get[model.Presence](r, a.ID); ok && p.Up {
		return since + ": waiting for its report"
	}

	return since + ": it is disconnected; start it, or forget the machine if it is lost"
}

// RecordSyncState reconciles a cluster that was restored from a snapshot with an agent's report of what it did after
// the snapshot. Each call handles at most one order, to keep commits small, so call it again in a new transaction
// while more is true.
//
// Results of orders are recorded, and orders in progress are restored. Changes whose orders the agent never accepted
// will be sent again. If the agent's journal does not reach back to the snapshot, open changes end as interrupted,
// because they may have run. The last call marks the agent as in sync, so that it receives orders again.
//
// A report is ignored if it responds to an outdated request, or if the agent is already in sync.
func RecordSyncState(tx *state.Tx, agentID string, s SyncState) (more bool, err error) {
	a, ok := state.Get[model.Agent](tx, agentID)
	if !ok {
		return false, nil
	}

	syncRow, ok := state.Edit[model.AgentSync](tx, agentID)

	// The epoch counts restores. s.Above is the sequence number above which the request asked for orders.
	if !ok || syncRow.Epoch == tx.Epoch() || s.Epoch != tx.Epoch() || s.Above > KnownUpTo(tx, a) {
		return false, nil
	}

	// Only a complete report proves that an order which it does not list never ran. The agent's journal may have dropped
	// finished orders up to s.Floor, so that must not reach into the requested range. The journal must also be the one
	// that the cluster knows, and not a new one or an older copy.
	complete := s.Complete && s.Floor <= s.Above && hasRecordedJournal(tx, a, syncRow, s)
	if wrote, err := discardUnreceivedOrder(tx, a, s, complete); wrote || err != nil {
		return wrote, err
	}

	for _, held := range s.Orders {
		if wrote, err := recordHeldOrder(tx, a, s.Above, held); wrote || err != nil {
			return wrote, err
		}
	}

	if !complete {
		if wrote, err := interruptLostChange(tx, a); wrote || err != nil {
			return wrote, err
		}
	}

	if err := recordStrays(tx, a.HostID, s.Resources); err != nil {
		return false, err
	}

	// Drift in the snapshot may have been fixed since. The agent reports again what still exists.
	deleteStaleErrors(tx, a.HostID, s.AlertsReset)
	syncRow.LastSequence = max(syncRow.LastSequence, s.Highest)
	syncRow.Epoch = tx.Epoch()
	syncRow.Journal = s.Journal
	return false, state.Put(tx, syncRow)
}

// deleteStaleErrors deletes the drift records from alerts up to the sequence number alertsReset, which may have been
// fixed after the snapshot. The agent reports the ones that still exist again.
func deleteStaleErrors(tx *state.Tx, hostID string, alertsReset uint64) {
	if alertsReset == 0 {
		return
	}

	for _, c := range state.List[model.DriftRow](tx, model.DriftOf(hostID)) {
		if c.Sequence <= alertsReset {
			state.Delete[model.DriftRow](tx, c.Key())
		}
	}
}

// hasRecordedJournal reports whether the agent has the recorded journal, and not an older copy of it.
func hasRecordedJournal(r state.Reader, a *model.Agent, l *model.AgentSync, s SyncState) bool {
	if l.Journal == "" || l.Journal != s.Journal {
		return false
	}

	for _, h := range s.Orders {
		if _, known := state.Get[model.Order](r, h.ID); !known && h.ChangeID == "" {
			return false
		}
	}

	return !slices.ContainsFunc(state.List[model.Order](r, model.OrdersOf(a.HostID)), func(o *model.Order) bool {
		return o.Answered && o.AgentID == a.ID && o.Sequence > s.Highest
	})
}

// unknownOutcome is the error of a task that the agent may or may not have carried out.
const unknownOutcome = "interrupted: the cluster was restored, and the agent does not remember whether it did this; " +
	"check the machine, then retry"

// discardUnreceivedOrder handles one open order that is missing from the agent's report, and reports whether there was
// one. The agent will never run it now, because it refuses orders from earlier epochs. Normally the order is deleted,
// so that its change is sent again. But if the report is not complete, the agent may have run the change and forgotten
// it, so the change ends as interrupted.
func discardUnreceivedOrder(tx *state.Tx, a *model.Agent, s SyncState, complete bool) (did bool, err error) {
	for _, id := range state.Keys[model.Order](tx, model.OpenOrderOf(a.HostID)) {
		if slices.ContainsFunc(s.Orders, func(h HeldOrder) bool { return h.ID == id }) {
			continue
		}

		o, _ := state.Edit[model.Order](tx, id)
		again := slices.ContainsFunc(s.Orders, func(h HeldOrder) bool { return h.ChangeID != "" && h.ChangeID == o.ChangeID })
		if !complete && !again {
			return true, CloseOrder(tx, o, model.OutcomeInterrupted, unknownOutcome)
		}

		state.Delete[model.Order](tx, id)
		if c, ok := state.Edit[model.Change](tx, o.ChangeID); ok && c.Order == id {
			c.Order = ""
			return true, state.Put(tx, c)
		}

		return true, nil
	}

	return false, nil
}

// recordHeldOrder records one order that an agent reports after the cluster was restored from a snapshot, and reports
// whether it stored anything. If the snapshot has the order, only the results are added. Otherwise the order is
// recreated, and so is its change if the snapshot lacks that too. Reports that concern another agent or host are
// ignored.
func recordHeldOrder(tx *state.Tx, agent *model.Agent, knownUpTo uint64, held HeldOrder) (did bool, err error) {
	if o, known := state.Edit[model.Order](tx, held.ID); known {
		if o.AgentID != agent.ID {
			return false, nil
		}

		c, ok := EditChange(tx, o.ChangeID)
		if !ok {
			return false, nil
		}

		return applySteps(tx, o, c, held, false)
	}

	// The ID comes from the agent and may become the key of a row, so check its form.
	if !changeIDs().MatchString(held.ChangeID) {
		return false, nil
	}

	c, err := changeOfLostOrder(tx, agent, knownUpTo, held)
	if c == nil || err != nil {
		return false, err
	}

	// The agent has this change, so it must not be planned again.
	c.Order = held.ID
	c.Freeze()
	return applySteps(tx, &model.Order{
		ID:       held.ID,
		AgentID:  agent.ID,
		HostID:   agent.HostID,
		OrgID:    agent.OrgID,
		ChangeID: c.ID,
		Epoch:    held.Epoch,
		Term:     held.Term,
		Sequence: held.Sequence,
		Issued:   held.Issued,
		Expires:  held.Expires,
		Answered: true,
	}, c, held, true)
}

// replannedOutcome is the error of a task whose change was sent with other tasks than the restored backup has.
const replannedOutcome = "interrupted: the cluster was restored, and the machine has run a later version of this " +
	"change; check the machine, then retry"

// changeOfLostOrder returns the change that takes the results of an order which the restored snapshot lacks, or nil if
// the order is to be ignored.
func changeOfLostOrder(tx *state.Tx, agent *model.Agent, knownUpTo uint64, held HeldOrder) (*model.Change, error) {
	c, known := EditChange(tx, held.ChangeID)
	switch {
	// The snapshot had the result for this sequence number, so the change was not lost. It was finished and deleted.
	case !known && held.Sequence <= knownUpTo:
		return nil, nil
	case !known:
		return restoredChange(tx, agent, held)
	// The change belongs to another host, has already ended, or was sent with a different order.
	case c.HostID != agent.HostID || c.Done || c.Order != "":
		return nil, nil
	}

	sent := *c
	sent.Observed = isForObservedHost(tx, c)
	if sent.Digest() == held.ChangeDigest {
		return &sent, nil
	}

	// The change was planned again between the snapshot and its order, so the results belong to tasks that are lost.
	// It isn't sent again either, because the machine may have run any of its commands.
	EndPending(c, model.OutcomeInterrupted, replannedOutcome)
	if err := PutChange(tx, c); err != nil {
		return nil, err
	}

	held.ChangeID = model.NewID()
	return restoredChange(tx, agent, held)
}

// changeIDs matches valid ids of changes from agents.
func changeIDs() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z0-9-]{1,64}$`) }

// applySteps copies the step results of an order that an agent reports after a restore into the order's change c. It
// stores the change and the order o if either was updated, or if updated says that the caller has already modified
// them, and reports whether it did. If the agent has finished the order but reports no result for some tasks, those end
// as interrupted.
func applySteps(tx *state.Tx, o *model.Order, c *model.Change, held HeldOrder, updated bool) (bool, error) {
	for _, out := range maskOutcomes(tx, c.HostID, held.Steps) {
		if out.Step < len(c.Tasks) && recordTask(c, &c.Tasks[out.Step], out) {
			updated = true
		}
	}

	open := slices.ContainsFunc(c.Tasks, func(t model.Task) bool { return t.Status() == model.TaskPending })
	if open && held.Done {
		EndPending(c, model.OutcomeInterrupted, unknownOutcome)
		open = false
		updated = true
	}

	// The stored order is out of date if Done disagrees with the tasks, or if it does not show that the agent has received
	// it.
	if o.Done == open || !o.Answered {
		updated = true
	}

	if !updated {
		return false, nil
	}

	o.Answered = true
	o.Done = !open
	c.Done = !open
	if err := recordSwitch(tx, c); err != nil {
		return false, err
	}

	if err := PutChange(tx, c); err != nil {
		return false, err
	}

	return true, state.Put(tx, o)
}

// maxRestoredTasks bounds the tasks of a restored change.
const maxRestoredTasks = 100_000

// maxSkippedNumbers bounds the numbers that a restored change may leave unused, since lists and the cleaner visit each
// of them.
const maxSkippedNumbers = 100

// restoredChange creates a placeholder for a change that an agent ran but the restored snapshot lacks. The agent
// reports only the number of steps, so the tasks have no content, and all resources of the host are marked as possibly
// different from their desired state. The change keeps its original number unless that is in use or implausibly high.
func restoredChange(tx *state.Tx, a *model.Agent, held HeldOrder) (*model.Change, error) {
	counter := EditCounter(tx, a.OrgID, a.HostID)
	num := held.ChangeNum
	if _, taken := state.Find[model.Change](tx, model.ChangeNumbered(a.HostID, num)); taken ||
		num > counter.Next+maxSkippedNumbers {
		num = counter.Next
	}

	// Widen the host's range of change numbers to include num.
	if num >= counter.Next || num < counter.Oldest {
		counter.Next = max(counter.Next, num+1)
		counter.Oldest = min(counter.Oldest, num)
		_ = state.Put(tx, counter) // cannot fail
	}

	c := &model.Change{
		ID:          held.ChangeID,
		OrgID:       a.OrgID,
		HostID:      a.HostID,
		OrderNum:    num,
		Created:     cmp.Or(held.Issued, tx.Now()),
		Epoch:       tx.Epoch(),
		Actor:       "system",
		Description: "Change from before the restore, as the agent reports it",
		Secrets:     []model.Owner{lookup.OwnerOfOrganizationID(a.OrgID)}, // unknown, so assume any secret was read
	}

	for i := range min(held.Total, maxRestoredTasks) {
		c.Tasks = append(c.Tasks, model.Task{
			OrderNum:    i,
			Description: fmt.Sprintf("Step %d", i),
			Fail:        "the content of this step was lost in the restore: reapply the host",
		})
	}

	if err := markAppliedUnknown(tx, a.HostID); err != nil {
		return nil, err
	}

	return c, CreateChange(tx, c)
}

// interruptLostChange ends one unsent change from before the restore as interrupted, and reports whether there was one.
// It may have been sent after the snapshot, and the agent's journal cannot tell.
func interruptLostChange(tx *state.Tx, a *model.Agent) (did bool, err error) {
	for _, open := range ByNumber(state.List[model.Change](tx, model.OpenChangesOf(a.HostID))) {
		if open.Order != "" || open.Epoch == tx.Epoch() {
			continue
		}

		c, _ := EditChange(tx, open.ID)
		EndPending(c, model.OutcomeInterrupted, unknownOutcome)
		return true, PutChange(tx, c)
	}

	return false, nil
}

// ByNumber returns the changes sorted by number.
func ByNumber(cs []*model.Change) []*model.Change {
	cs = slices.Clone(cs)
	slices.SortFunc(cs, func(a, b *model.Change) int { return cmp.Compare(a.OrderNum, b.OrderNum) })
	return cs
}
