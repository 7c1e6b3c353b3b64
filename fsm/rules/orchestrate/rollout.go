package orchestrate

import (
	"cmp"
	"slices"
	"strings"
	"time"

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
	return &model.RolloutRow{
		ID:      strings.ToLower(model.NewID()[:12]),
		OrgID:   orgID,
		Created: tx.Now(),
		Actor:   tx.Actor(),
		Epoch:   tx.Epoch(),
	}
}

// SetWaves sets the waves of a new rollout. What the write did not ask for comes from the rollout that it replaces, and
// then, if it may change several hosts, from the organization.
func SetWaves(r state.Reader, ro *model.RolloutRow, w model.Waves, several bool) {
	var defaults model.Waves
	if org, ok := state.Get[model.OrganizationRow](r, ro.OrgID); ok && several {
		defaults = org.Waves
		if w.Batch == "" && w.MaxFailures == 0 {
			ro.Environments = environmentWaves(r, ro.OrgID)
		}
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

	if w.Check != "" {
		ro.Author = w.Author
	} else if !ro.Reverts && defaults.Check != "" { // the check of an edit need not hold before it
		w.Check = defaults.Check
		ro.Author = old.Author
	}

	w.Author = (model.JobActor{})
	if !ro.Reverts {
		w.Soak = cmp.Or(w.Soak, defaults.Soak)
	}

	w.Batch = cmp.Or(w.Batch, defaults.Batch)
	w.MaxFailures = cmp.Or(w.MaxFailures, defaults.MaxFailures)

	// The changes of a site are held until all are planned, so that each host gets one.
	w = completeWaves(w)
	if w.Batch != model.BatchAll || w.Canary != "" || w.Verifies() || len(ro.Environments) > 0 ||
		ro.Paced || (ro.Site != "" && ro.LastPlan != "") {
		ro.Waves = w
		ro.Active = true
	}
}

// completeWaves fills in the defaults of the batch and of the limit of failures.
func completeWaves(w model.Waves) model.Waves {
	if w.Batch == "" && w.MaxFailures > 0 {
		w.Batch = defaultBatch
	}

	w.Batch = cmp.Or(w.Batch, model.BatchAll)
	w.MaxFailures = max(w.MaxFailures, 1)
	return w
}

// environmentWaves returns the waves of the environments that have their own, by id.
func environmentWaves(r state.Reader, orgID string) map[string]model.Waves {
	all := map[string]model.Waves{}
	for _, e := range lookup.All[model.EnvironmentRow](r, orgID) {
		if e.Waves != (model.Waves{}) {
			all[e.ID] = completeWaves(e.Waves)
		}
	}

	return all
}

// checkDefaultWaves returns Invalid if the waves cannot be the default of an organization or environment.
func checkDefaultWaves(w model.Waves) error {
	if w.Canary != "" {
		return model.Errorf(model.Invalid,
			"waves: a canary cannot be the default, since no host is part of every write: name it with the write")
	}

	if w.Verifies() {
		return model.Errorf(model.Invalid,
			"waves: a check or a soak cannot be the default, since none fits every write: give it with the write")
	}

	return w.Validate()
}

// BeginRollout stores ro as the rollout of the changes that a transaction causes, and holds them back if it has waves.
// Call it after all other writes. It returns false if there are no changes. Errors: Invalid (the write does not concern
// the canary), Conflict (it would take a paused rollout along), Unavailable.
func BeginRollout(tx *state.Tx, ro *model.RolloutRow, asked model.Waves) (bool, error) {
	if err := supersedeActions(tx, ro.OrgID); err != nil {
		return false, err
	}

	changes := OwnChanges(tx)
	plans := ownPlans(tx)
	titled := ro.Title != ""
	switch {
	case len(plans) > 0:
		ro.Title = cmp.Or(ro.Title, document.DescribeDeferred(tx, plans[0]).Description)
	case len(changes) > 0:
		ro.Title = cmp.Or(ro.Title, changes[0].Description)
	case !ro.Reverts:
		return false, nil
	}

	if asked.Canary != "" && !concerns(tx, changes, plans, asked.Canary) {
		return false, model.Errorf(model.Invalid,
			"canary: this write does not change that host: name one that a dry run lists")
	}

	var err error
	if ro.Edit, err = recordEdit(tx, ro.OrgID); err != nil {
		return false, err
	}

	if ro.Edit != nil && ro.Edit.ContextID == "" && !titled {
		ro.Title = describeEdit(tx, ro.Edit)
	}

	hosts := countHosts(changes, plans)
	samples := sampleChanges(tx, ro.OrgID, changes, plans)
	if err := replaceCorrected(tx, ro, samples); err != nil {
		return false, err
	}

	if ro.Site != "" && len(plans) > 0 {
		ro.LastPlan = plans[len(plans)-1].Key()
	}

	if err := MarkPaced(tx, ro, hostsOf(changes), plans); err != nil {
		return false, err
	}

	SetWaves(tx.Untracked(), ro, asked, hosts > 1)
	for _, c := range samples {
		if err := inheritWaves(tx.Untracked(), ro, c, hosts, asked != model.Waves{}); err != nil {
			return false, err
		}
	}

	if err := cmp.Or(checkNoLeak(tx, ro), state.Put(tx, ro)); err != nil {
		return false, err
	}

	if err := EnlistOwn(tx, ro); err != nil {
		return false, err
	}

	return true, state.Put(tx, ro)
}

// countHosts returns how many hosts have one of the changes, or may get one from the plans. A plan counts as several.
func countHosts(changes []*model.Change, plans []*model.DeferredPlan) int {
	hosts := map[string]bool{}
	for _, c := range changes {
		hosts[c.HostID] = true
	}

	n := len(hosts)
	for _, p := range plans {
		n += max(p.Hosts, 2)
	}

	return n
}

// EnlistOwn adds to a rollout the changes and deferred plans that a transaction has caused. The caller stores ro
// afterwards.
func EnlistOwn(tx *state.Tx, ro *model.RolloutRow) error {
	for _, p := range ownPlans(tx) {
		edit := *p
		edit.Rollout = ro.Key()
		ro.LastPlan = p.Key()
		if err := state.Put(tx, &edit); err != nil {
			return err
		}
	}

	for _, c := range OwnChanges(tx) {
		if err := enlist(tx, ro, c); err != nil {
			return err
		}
	}

	return nil
}

// ownPlans returns the deferred plans of a transaction that send changes and belong to no rollout yet.
func ownPlans(tx *state.Tx) []*model.DeferredPlan {
	return slices.DeleteFunc(state.Created[model.DeferredPlan](tx), func(p *model.DeferredPlan) bool {
		return p.Unsent || p.Rollout != ""
	})
}

// ChangedHosts returns how many hosts a transaction may change. If it has deferred plans, that is more than one.
func ChangedHosts(tx *state.Tx) int { return countHosts(OwnChanges(tx), ownPlans(tx)) }

// OwnChanges returns, by number, the changes that a transaction has caused and that belong to no rollout yet. It leaves
// out those that hosts get in this transaction for earlier writes.
func OwnChanges(tx *state.Tx) []*model.Change {
	own := map[string]bool{"": true}
	for _, p := range state.Created[model.DeferredPlan](tx) {
		own[p.Key()] = true
	}

	return agents.ByNumber(slices.DeleteFunc(state.Created[model.Change](tx), func(c *model.Change) bool {
		return !own[c.Rollout]
	}))
}

// concerns reports whether a host has one of the changes, or may get one from the plans.
func concerns(tx *state.Tx, changes []*model.Change, plans []*model.DeferredPlan, hostID string) bool {
	return slices.ContainsFunc(changes, func(c *model.Change) bool { return c.HostID == hostID }) ||
		slices.ContainsFunc(plans, func(p *model.DeferredPlan) bool {
			return plan.NewScope(tx.Before(), tx, p).Affects(hostID, true)
		})
}

// checkNoLeak refuses a write in waves while an earlier one with other waves, or with none, is being planned. Its
// changes are rendered from the newest description, so they would take this write along.
func checkNoLeak(tx *state.Tx, ro *model.RolloutRow) error {
	if !ro.InWaves() || tx.IsDryRun() {
		return nil
	}

	for _, p := range state.List[model.DeferredPlan](tx, model.DeferredPlansOf(ro.OrgID)) {
		if _, older := state.Get[model.DeferredPlan](tx.Before(), p.Key()); !older || p.Unsent {
			continue
		}

		if earlier, ok := state.Get[model.RolloutRow](tx.Before(), p.Rollout); !ok || earlier.Waves != ro.Waves {
			return model.Errorf(model.Unavailable,
				"an earlier write is still being planned, and would take this one along: try again in a moment")
		}
	}

	return nil
}

// NewRolloutHost returns the row of a host that waits for its turn. It does not store it.
func NewRolloutHost(ro *model.RolloutRow, h *model.HostRow) *model.RolloutHostRow {
	return &model.RolloutHostRow{
		Rollout: ro.Key(),
		OrgID:   ro.OrgID,
		HostID:  h.ID,
		EnvID:   h.EnvID(),
		Name:    h.Name,
		State:   model.RolloutPending,
	}
}

// enlist adds a new change to a rollout.
func enlist(tx *state.Tx, ro *model.RolloutRow, queued *model.Change) error {
	c := *queued
	c.Rollout = ro.Key()
	c.Held = ro.InWaves()
	needed := true
	merged := false
	err := error(nil)
	if ro.Site == "" {
		needed, err = takeOver(tx, ro, &c)
	} else {
		merged, err = mergeForSite(tx, ro, &c)
	}

	if err != nil || merged {
		return err
	}

	for _, w := range withdrawnIn(tx.Untracked(), &c) {
		c.Keys = union(c.Keys, w.Keys)
	}

	row, ok := state.Edit[model.RolloutHostRow](tx, model.RolloutHostKey(ro.Key(), c.HostID))
	if !ok {
		h, _ := state.Get[model.HostRow](tx, c.HostID) // it has just got the change
		row = NewRolloutHost(ro, h)
		row.First = c.OrderNum
		row.Linked = ro.Action != nil
		row.Follows = ro.Action != nil
	}

	switch {
	case !needed, ro.Action != nil && row.State == model.RolloutFailed: // a retry renders the files again
		return cmp.Or(agents.DeleteUnsent(tx, &c, model.RolloutCanceled, ""), agents.CompareApplied(tx, c.HostID))
	case ro.Action != nil && row.State == model.RolloutRunning:
		c.Held = false
	case ro.Action != nil && row.State != model.RolloutPending: // a link gives it another turn
		c.Held = true
		row.State = model.RolloutPending
		row.Follows = true
		row.Changes = nil
		row.Reason = ""
		row.Ended = time.Time{}
	case ro.Action != nil || c.Held:
		c.Held = true
		row.State = model.RolloutPending
	default:
		row.State = model.RolloutRunning
		row.Started = tx.Now()
	}

	row.Changes = append(row.Changes, c.OrderNum)
	row.Idle = false
	return cmp.Or(state.Put(tx, row), state.Put(tx, &c))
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

// WithdrawChanges deletes the unsent changes of a host in a rollout. It also deletes the later changes of the same
// applications, since they were rendered from the description that the host is not to get.
func WithdrawChanges(tx *state.Tx, ro *model.RolloutRow, hostID string) error {
	if err := CatchUp(tx, hostID); err != nil {
		return err
	}

	var apps []string
	for _, c := range agents.ByNumber(state.List[model.Change](tx, model.OpenChangesOf(hostID))) {
		if c.Order != "" || (ro.Outcome == model.RolloutReverted && c.Rollout == model.RolloutKey(ro.OrgID, ro.ReplacedBy)) {
			continue
		}

		reason := ""
		own := applicationsOf(lookup.WithTasks(tx, c))
		switch {
		case c.Rollout == ro.Key():
			apps = append(apps, own...)
		case slices.ContainsFunc(own, func(name string) bool { return slices.Contains(apps, name) }):
			reason = "it depended on rollout " + ro.ID + ", which was canceled"
		default:
			continue
		}

		if err := agents.DeleteUnsent(tx, c, model.RolloutCanceled, reason); err != nil {
			return err
		}
	}

	return agents.CompareApplied(tx, hostID)
}

// CheckNothingHeld returns Conflict if a later rollout holds back a change of an application that a host's rollout has
// changed. A revert is rendered from the newest description, so it would take that change along.
func CheckNothingHeld(r state.Reader, row *model.RolloutHostRow) error {
	for _, c := range state.List[model.Change](r, model.OpenChangesOf(row.HostID)) {
		if c.Rollout == row.Rollout || c.OrderNum < row.First || c.Order != "" {
			continue
		}

		later, ok := state.Get[model.RolloutRow](r, c.Rollout)
		if !ok || later.Reverts || (!c.Held && later.HaltIn(r.Epoch()) != model.RolloutPaused) {
			continue
		}

		var apps []string // none if the changes were deleted
		for _, own := range agents.ChangesOf(r, row) {
			apps = append(apps, applicationsOf(lookup.WithTasks(r, own))...)
		}

		if apps == nil || slices.ContainsFunc(applicationsOf(lookup.WithTasks(r, c)), func(name string) bool {
			return slices.Contains(apps, name)
		}) {
			return model.Errorf(model.Conflict, "the revert would take the later rollout %s to hosts that it has not "+
				"reached: revert that one first, or let it end", later.ID)
		}
	}

	return nil
}
