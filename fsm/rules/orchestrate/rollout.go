package orchestrate

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// defaultBatch is the batch of a write that only limits failures.
const defaultBatch = "10%"

// NewRollout returns the row of a rollout that begins now. It does not store it.
func NewRollout(tx *state.Tx, orgID string) *model.RolloutRow {
	return &model.RolloutRow{ID: strings.ToLower(model.NewID()[:12]), OrgID: orgID, Created: tx.Now(), Actor: tx.Actor()}
}

// SetWaves sets the waves of a new rollout. What the write did not ask for comes from the rollout that it replaces, and then, if it may
// change several hosts, from the organization.
func SetWaves(r state.Reader, ro *model.RolloutRow, w model.Waves, several bool) {
	var defaults model.Waves
	if org, ok := state.Get[model.OrganizationRow](r, ro.OrgID); ok && several {
		defaults = org.Waves
	}
	old, ok := state.Get[model.RolloutRow](r, model.RolloutKey(ro.OrgID, ro.Replaces))
	proven := ro.Reverts && ok && old.Replaces == "" // reverting a correction or a revert brings back what had failed
	if ok && old.Reverts && ro.Reverts {
		old, ok = state.Get[model.RolloutRow](r, model.RolloutKey(ro.OrgID, old.Replaces))
	}
	if ok && old.InWaves() {
		defaults = old.Waves
	}
	if !proven && w.Batch != model.BatchAll {
		w.Canary = cmp.Or(w.Canary, defaults.Canary)
	}
	w.Batch, w.MaxFailures = cmp.Or(w.Batch, defaults.Batch), cmp.Or(w.MaxFailures, defaults.MaxFailures)
	if w.Batch == "" && w.MaxFailures > 0 {
		w.Batch = defaultBatch
	}
	w.Batch, w.MaxFailures = cmp.Or(w.Batch, model.BatchAll), max(w.MaxFailures, 1)
	if w.Batch != model.BatchAll || w.Canary != "" {
		ro.Waves, ro.Active = w, true
	}
}

// checkDefaultWaves returns Invalid if the waves cannot be the default of an organization.
func checkDefaultWaves(w model.Waves) error {
	if w.Canary != "" {
		return model.Errorf(model.Invalid, "waves: a canary cannot be the default, since no host is part of every write: name it with the write")
	}
	return w.Validate()
}

// BeginRollout stores ro as the rollout of the changes that a transaction causes, and holds them back if it has waves. Call it after all
// other writes. It returns false if there are no changes. Errors: Invalid (the write does not concern the canary), Unavailable.
func BeginRollout(tx *state.Tx, ro *model.RolloutRow, asked model.Waves) (bool, error) {
	changes, titled := OwnChanges(tx), ro.Title != ""
	plans := slices.DeleteFunc(state.Created[model.DeferredPlan](tx), func(p *model.DeferredPlan) bool { return p.Unsent })
	switch {
	case len(plans) > 0:
		ro.Title, ro.LastPlan = cmp.Or(ro.Title, document.DescribeDeferred(tx, plans[0]).Description), plans[len(plans)-1].Key()
	case len(changes) > 0:
		ro.Title = cmp.Or(ro.Title, changes[0].Description)
	case !ro.Reverts:
		return false, nil
	}
	if asked.Canary != "" && !concerns(tx, changes, plans, asked.Canary) {
		return false, model.Errorf(model.Invalid, "canary: this write does not change that host: name one that a dry run lists")
	}
	var err error
	if ro.Edit, err = recordEdit(tx, ro.OrgID); err != nil {
		return false, err
	}
	if ro.Edit != nil && ro.Edit.ContextID == "" && !titled {
		ro.Title = describeEdit(tx, ro.Edit)
	}
	if err := replaceStopped(tx, ro); err != nil {
		return false, err
	}
	several := len(plans) > 0 || slices.ContainsFunc(changes, func(c *model.Change) bool { return c.HostID != changes[0].HostID })
	SetWaves(tx.Untracked(), ro, asked, several)
	if err := cmp.Or(checkNoLeak(tx, ro), state.Put(tx, ro)); err != nil {
		return false, err
	}
	for _, p := range plans {
		edit := *p
		edit.Rollout = ro.Key()
		if err := state.Put(tx, &edit); err != nil {
			return false, err
		}
	}
	for _, c := range changes {
		if err := enlist(tx, ro, c); err != nil {
			return false, err
		}
	}
	return true, nil
}

// OwnChanges returns, by number, the changes that a transaction has caused and that belong to no rollout yet. It leaves out those that
// hosts get in this transaction for earlier writes.
func OwnChanges(tx *state.Tx) []*model.Change {
	own := map[string]bool{"": true}
	for _, p := range state.Created[model.DeferredPlan](tx) {
		own[p.Key()] = true
	}
	return agents.ByNumber(slices.DeleteFunc(state.Created[model.Change](tx), func(c *model.Change) bool { return !own[c.Rollout] }))
}

// concerns reports whether a host has one of the changes, or may get one from the plans.
func concerns(tx *state.Tx, changes []*model.Change, plans []*model.DeferredPlan, hostID string) bool {
	return slices.ContainsFunc(changes, func(c *model.Change) bool { return c.HostID == hostID }) ||
		slices.ContainsFunc(plans, func(p *model.DeferredPlan) bool { return plan.NewScope(tx.Before(), tx, p).Affects(hostID, true) })
}

// checkNoLeak refuses a write in waves while an earlier one with other waves, or with none, is being planned. Its changes are
// rendered from the newest description, so they would take this write along.
func checkNoLeak(tx *state.Tx, ro *model.RolloutRow) error {
	if !ro.InWaves() || tx.IsDryRun() {
		return nil
	}
	for _, p := range state.List[model.DeferredPlan](tx, model.DeferredPlansOf(ro.OrgID)) {
		if _, older := state.Get[model.DeferredPlan](tx.Before(), p.Key()); !older || p.Unsent {
			continue
		}
		if earlier, ok := state.Get[model.RolloutRow](tx.Before(), p.Rollout); !ok || earlier.Waves != ro.Waves {
			return model.Errorf(model.Unavailable, "an earlier write is still being planned, and would take this one along: try again in a moment")
		}
	}
	return nil
}

// replaceStopped makes ro the correction of the oldest stopped rollout that edited the same application or setting. The changes of later
// ones wait behind its own, so they are taken over, too.
func replaceStopped(tx *state.Tx, ro *model.RolloutRow) error {
	if ro.Edit == nil || ro.Reverts {
		return nil
	}
	active := state.List[model.RolloutRow](tx.Before(), model.ActiveRolloutsOf(ro.OrgID))
	slices.SortFunc(active, func(a, b *model.RolloutRow) int { return a.Created.Compare(b.Created) })
	for _, found := range active {
		if found.Halt == model.RolloutStopped && found.ReplacedBy == "" && ro.Edit.Overlaps(found.Edit) {
			old := *found
			ro.Replaces, old.ReplacedBy, old.Outcome = old.ID, ro.ID, model.RolloutReplaced
			return state.Put(tx, &old)
		}
	}
	return nil
}

// NewRolloutHost returns the row of a host that waits for its turn. It does not store it.
func NewRolloutHost(ro *model.RolloutRow, h *model.HostRow) *model.RolloutHostRow {
	return &model.RolloutHostRow{Rollout: ro.Key(), OrgID: ro.OrgID, HostID: h.ID, EnvID: h.EnvID(), Name: h.Name, State: model.RolloutPending}
}

// enlist adds a new change to a rollout.
func enlist(tx *state.Tx, ro *model.RolloutRow, queued *model.Change) error {
	c := *queued
	c.Rollout, c.Held = ro.Key(), ro.InWaves()
	if ro.Replaces != "" {
		needed, err := takeOver(tx, ro, &c)
		if err != nil {
			return err
		}
		if !needed {
			state.Delete[model.Change](tx, c.ID)
			return agents.CompareApplied(tx, c.HostID)
		}
	}
	row, ok := state.Edit[model.RolloutHostRow](tx, model.RolloutHostKey(ro.Key(), c.HostID))
	if !ok {
		h, _ := state.Get[model.HostRow](tx, c.HostID) // it has just got the change
		row = NewRolloutHost(ro, h)
		row.First = c.OrderNum
	}
	row.State, row.Changes = model.RolloutPending, append(row.Changes, c.OrderNum)
	if !c.Held {
		row.State, row.Started = model.RolloutRunning, tx.Now()
	}
	return cmp.Or(state.Put(tx, row), state.Put(tx, &c))
}

// takeOver merges into c what its host has not got of the rollout that ro replaces, so that the host never gets the state in between. It
// returns false if c reverts something that never reached the host.
func takeOver(tx *state.Tx, ro *model.RolloutRow, c *model.Change) (needed bool, err error) {
	old, ok := state.Get[model.RolloutHostRow](tx, model.RolloutHostKey(model.RolloutKey(ro.OrgID, ro.Replaces), c.HostID))
	if !ok {
		return true, nil
	}
	own := lookup.WithTasks(tx, c).Tasks
	app := own[0].Origin.Application
	needed = !ro.Reverts || !old.Started.IsZero()
	var lists [][]model.Task
	for _, earlier := range agents.ByNumber(state.List[model.Change](tx, model.ChangesOf(c.HostID))) {
		if earlier.OrderNum < old.First || earlier.OrderNum >= c.OrderNum {
			continue
		}
		earlier = lookup.WithTasks(tx, earlier)
		apps, replaced := applicationsOf(earlier), earlier.Rollout == old.Rollout
		if !slices.Contains(apps, app) {
			continue
		}
		needed = needed || !replaced
		switch {
		case earlier.Done && earlier.Failed() && !ro.Reverts && slices.Contains(old.Changes, earlier.OrderNum):
			h, _ := state.Get[model.HostRow](tx, c.HostID)
			rest := plan.Retry(tx, h, earlier, true)
			err = storeContents(tx, ro.OrgID, rest)
			lists, c.Retries, c.Secrets = append(lists, rest.Tasks), earlier.ID, model.AddOwners(c.Secrets, rest.Secrets)
		case earlier.Done || earlier.Order != "":
		case len(apps) > 1:
			err = cmp.Or(agents.DeleteUnsent(tx, earlier, model.RolloutCancelled, "it contained the edit of rollout "+ro.Replaces), agents.CompareApplied(tx, c.HostID))
		case replaced && ro.Reverts:
			err = agents.DeleteUnsent(tx, earlier, model.RolloutCancelled, "reverted before its turn")
		default:
			lists = append(lists, earlier.Tasks)
			err = agents.DeleteUnsent(tx, earlier, model.RolloutSkipped, "rollout "+ro.ID+" took over")
		}
		if err != nil {
			return false, err
		}
	}
	if len(lists) == 0 {
		return needed, nil
	}
	c.Tasks = plan.MergeTasks(append(lists, own)...)
	return true, agents.CreateChange(tx, c)
}

// applicationsOf returns the names of the applications in a change with tasks.
func applicationsOf(c *model.Change) (names []string) {
	for i := range c.Tasks {
		if name := c.Tasks[i].Origin.Application; !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// WithdrawChanges deletes the unsent changes of a host in a rollout. It also deletes the later changes of the same applications, since
// they were rendered from the description that the host is not to get.
func WithdrawChanges(tx *state.Tx, ro *model.RolloutRow, hostID string) error {
	if err := CatchUp(tx, hostID); err != nil {
		return err
	}
	var apps []string
	for _, c := range agents.ByNumber(state.List[model.Change](tx, model.OpenChangesOf(hostID))) {
		if c.Order != "" || c.Rollout == model.RolloutKey(ro.OrgID, ro.ReplacedBy) {
			continue
		}
		reason, own := "", applicationsOf(lookup.WithTasks(tx, c))
		switch {
		case c.Rollout == ro.Key():
			apps = append(apps, own...)
		case slices.ContainsFunc(own, func(name string) bool { return slices.Contains(apps, name) }):
			reason = "it depended on rollout " + ro.ID + ", which was cancelled"
		default:
			continue
		}
		if err := agents.DeleteUnsent(tx, c, model.RolloutCancelled, reason); err != nil {
			return err
		}
	}
	return agents.CompareApplied(tx, hostID)
}

// CheckNothingHeld returns Conflict if a later rollout holds back a change of an application that a host's rollout has changed. A revert
// is rendered from the newest description, so it would take that change along.
func CheckNothingHeld(r state.Reader, row *model.RolloutHostRow) error {
	for _, c := range state.List[model.Change](r, model.OpenChangesOf(row.HostID)) {
		if c.Rollout == row.Rollout || c.OrderNum < row.First || c.Order != "" {
			continue
		}
		later, ok := state.Get[model.RolloutRow](r, c.Rollout)
		if !ok || later.Reverts || !c.Held && later.Halt != model.RolloutPaused {
			continue
		}
		var apps []string // none if the changes were deleted
		for _, own := range agents.ChangesOf(r, row) {
			apps = append(apps, applicationsOf(lookup.WithTasks(r, own))...)
		}
		if apps == nil || slices.ContainsFunc(applicationsOf(lookup.WithTasks(r, c)), func(name string) bool { return slices.Contains(apps, name) }) {
			return model.Errorf(model.Conflict, "the revert would take the later rollout %s to hosts that it has not reached: revert that one first, or let it end", later.ID)
		}
	}
	return nil
}
