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

// defaultBatch is the wave size for a request that specifies a failure limit but no batch.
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

// SetWaves decides whether a new rollout (the delivery of one write to its hosts) proceeds in waves, which are groups
// of hosts that change together. If it does, SetWaves stores the options in ro and marks it as active.
//
// waves holds the options that the request specified. The others are inherited from the rollout that ro replaces.
// Failing that, if several is set because the write may change several hosts, they come from the organization's and
// environments' defaults.
func SetWaves(r state.Reader, ro *model.RolloutRow, waves model.Waves, several bool) {
	var defaults model.Waves
	if org, ok := state.Get[model.OrganizationRow](r, ro.OrgID); ok && several {
		defaults = org.Waves

		// An environment's own waves apply to its hosts, unless the request sets the batch size or failure limit.
		if waves.Batch == "" && waves.MaxFailures == 0 {
			ro.Environments = environmentWaves(r, ro.OrgID)
		}
	}

	replaced, restoresProven := replacedRollout(r, ro)
	if replaced != nil && replaced.InWaves() {
		defaults = replaced.Waves
	}

	// The canary is a first wave of one host. It is not inherited if all hosts are to change at once, or if restoresProven
	// says that ro goes back to a state that was already running on the hosts.
	if !restoresProven && waves.Batch != model.BatchAll {
		waves.Canary = cmp.Or(waves.Canary, defaults.Canary)
	}

	// The check is a health check command that runs with its author's permissions, and the soak is the wait before it
	// is repeated. A revert inherits neither, because an edit's check need not pass on the earlier state. Only a
	// replaced rollout can provide a default check: see checkDefaultWaves.
	if waves.Check != "" {
		ro.Author = waves.Author
	} else if !ro.Reverts && defaults.Check != "" {
		waves.Check = defaults.Check
		ro.Author = replaced.Author
	}

	if !ro.Reverts {
		waves.Soak = cmp.Or(waves.Soak, defaults.Soak)
	}

	// The author is kept in ro.Author, not in the stored options.
	waves.Author = model.JobActor{}
	waves.Batch = cmp.Or(waves.Batch, defaults.Batch)
	waves.MaxFailures = cmp.Or(waves.MaxFailures, defaults.MaxFailures)
	waves = completeWaves(waves)
	if needsWaves(ro, waves) {
		ro.Waves = waves
		ro.Active = true
	}
}

// replacedRollout returns the rollout whose waves ro inherits, or nil. That is the rollout that ro corrects or reverts.
// If ro reverts a revert, it is the original rollout.
//
// restoresProven reports whether ro reverts an ordinary edit. Reverting a correction or a revert does not count,
// because that brings back the state that had failed.
func replacedRollout(r state.Reader, ro *model.RolloutRow) (replaced *model.RolloutRow, restoresProven bool) {
	replaced, ok := state.Get[model.RolloutRow](r, model.RolloutKey(ro.OrgID, ro.Replaces))
	if !ok {
		return nil, false
	}

	restoresProven = ro.Reverts && replaced.Replaces == ""
	if ro.Reverts && replaced.Reverts {
		if replaced, ok = state.Get[model.RolloutRow](r, model.RolloutKey(ro.OrgID, replaced.Replaces)); !ok {
			return nil, restoresProven
		}
	}

	return replaced, restoresProven
}

// needsWaves reports whether a rollout with the options w has to hold its changes back instead of sending them all
// immediately.
func needsWaves(ro *model.RolloutRow, w model.Waves) bool {
	requested := w.Batch != model.BatchAll || w.Canary != "" || w.Verifies()
	limitedByEnvironment := len(ro.Environments) > 0 || ro.Paced

	// A site's changes are held until all of them are planned, so that they can be merged into one per host.
	sitePending := ro.Site != "" && ro.LastPlan != ""
	return requested || limitedByEnvironment || sitePending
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

// environmentWaves returns the default waves of each environment that sets its own, by environment id.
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
			"waves: a canary cannot be the default, because no host is part of every change: specify it with each request")
	}

	if w.Verifies() {
		return model.Errorf(model.Invalid,
			"waves: a check or a soak cannot be the default, because none fits every change: specify it with each request")
	}

	return w.Validate()
}

// BeginRollout stores ro as the rollout that tracks a write across its hosts. The rollout takes the transaction's
// changes, and its deferred plans, which queue changes later. If it has waves (groups of hosts that change together),
// the changes are held until their wave starts. requested holds the request's wave options. Call BeginRollout after all
// other writes.
//
// It returns false and stores no rollout if the transaction changes no host, unless ro is a revert. It returns an
// Invalid error if the canary is not affected, a Conflict error if the changes would carry a paused rollout's edit to
// more hosts, and an Unavailable error if an earlier write is still being planned.
func BeginRollout(tx *state.Tx, ro *model.RolloutRow, requested model.Waves) (bool, error) {
	// An earlier rollout may still be running an action, such as "set port to 80", host by host. If this transaction has
	// written the same thing on a host that is still waiting, make that action skip the host, so that the newer value
	// wins.
	if err := supersedeActions(tx, ro.OrgID); err != nil {
		return false, err
	}

	changes := OwnChanges(tx)
	plans := ownPlans(tx)
	if len(changes)+len(plans) == 0 && !ro.Reverts {
		return false, nil
	}

	if requested.Canary != "" && !concerns(tx, changes, plans, requested.Canary) {
		return false, model.Errorf(model.Invalid,
			"canary: this write does not change that host: name one that a dry run lists")
	}

	// Record how to undo the write, so that the rollout can be reverted.
	var err error
	if ro.Edit, err = recordEdit(tx, ro.OrgID); err != nil {
		return false, err
	}

	if ro.Title == "" {
		ro.Title = rolloutTitle(tx, ro.Edit, changes, plans)
	}

	if err := chooseWaves(tx, ro, requested, changes, plans); err != nil {
		return false, err
	}

	// Changes are rendered from the latest desired state. An earlier write that is still being planned could therefore
	// carry this one to hosts outside its waves, so checkNoLeak tells the user to try again.
	if err := checkNoLeak(tx, ro); err != nil {
		return false, err
	}

	// The changes will refer to the stored rollout. EnlistOwn can also modify ro, so it is stored again afterwards.
	if err := state.Put(tx, ro); err != nil {
		return false, err
	}

	if err := EnlistOwn(tx, ro); err != nil {
		return false, err
	}

	return true, state.Put(tx, ro)
}

// rolloutTitle returns the default title of a rollout. edit may be nil.
func rolloutTitle(tx *state.Tx, edit *model.Edit, changes []*model.Change, plans []*model.DeferredPlan) string {
	switch {
	case edit != nil && edit.ContextID == "":
		return describeEdit(tx, edit)
	case len(plans) > 0:
		return document.DescribeDeferred(tx, plans[0]).Description
	case len(changes) > 0:
		return changes[0].Description
	}

	return ""
}

// chooseWaves decides in which waves (groups of hosts that change together) a new rollout proceeds, and stores them in
// ro. It starts from the request's options and the defaults, and takes the environments' maintenance windows and host
// limits into account. If the changes also deliver the edit of an unfinished rollout, ro inherits that rollout's
// limits.
func chooseWaves(
	tx *state.Tx, ro *model.RolloutRow, requested model.Waves, changes []*model.Change, plans []*model.DeferredPlan,
) error {
	hosts := countHosts(changes, plans)

	// The samples are this write's changes on hosts that other rollouts have not reached yet. They show which unfinished
	// rollouts this write overlaps. If it corrects one of them, for example by setting the same key again,
	// replaceCorrected marks that rollout as replaced by ro.
	samples := sampleChanges(tx, ro.OrgID, changes, plans)
	if err := replaceCorrected(tx, ro, samples); err != nil {
		return err
	}

	// Applying a site (a set of YAML files) can create several deferred plans, which queue their changes later in the
	// background. Remember which of them comes last.
	if ro.Site != "" && len(plans) > 0 {
		ro.LastPlan = plans[len(plans)-1].Key()
	}

	// Record in ro whether a maintenance window or a host limit may delay any host, which SetWaves needs to know.
	if err := MarkPaced(tx, ro, hostsOf(changes), plans); err != nil {
		return err
	}

	SetWaves(tx.Untracked(), ro, requested, hosts > 1)

	// The last argument of inheritWaves says whether the request specified waves of its own. Those win if the write
	// replaces the other rollout's edit completely.
	for _, c := range samples {
		if err := inheritWaves(tx.Untracked(), ro, c, hosts, requested != model.Waves{}); err != nil {
			return err
		}
	}

	return nil
}

// countHosts returns how many hosts the changes and deferred plans may affect. Each plan counts as at least two hosts.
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

// OwnChanges returns the changes that a transaction has caused and that do not belong to a rollout yet, ordered by
// number. It omits changes that were queued only to catch up on earlier writes.
func OwnChanges(tx *state.Tx) []*model.Change {
	own := map[string]bool{"": true}
	for _, p := range state.Created[model.DeferredPlan](tx) {
		own[p.Key()] = true
	}

	return agents.ByNumber(slices.DeleteFunc(state.Created[model.Change](tx), func(c *model.Change) bool {
		return !own[c.Rollout]
	}))
}

// concerns reports whether one of the changes is for the host, or one of the deferred plans may queue a change for it.
func concerns(tx *state.Tx, changes []*model.Change, plans []*model.DeferredPlan, hostID string) bool {
	return slices.ContainsFunc(changes, func(c *model.Change) bool { return c.HostID == hostID }) ||
		slices.ContainsFunc(plans, func(p *model.DeferredPlan) bool {
			return plan.NewScope(tx.Before(), tx, p).Affects(hostID, true)
		})
}

// checkNoLeak refuses a write with waves while an earlier write with different waves, or none, is still being planned.
// The earlier write's changes are rendered from the latest desired state, so they would carry this write to hosts
// outside its waves.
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

// enlist adds a newly queued change (a list of tasks for one host) to a rollout, which tracks one request across its
// hosts. It first merges the host's outdated unsent changes into it. It then records the change in the host's row of
// the rollout, and decides whether the change is held until the host's wave or can be sent now.
func enlist(tx *state.Tx, ro *model.RolloutRow, queued *model.Change) (err error) {
	change := *queued
	change.Rollout = ro.Key()
	change.Held = ro.InWaves()

	needed := true  // false if the change only reverts something that never reached the host
	merged := false // true if it became part of an earlier change of the same site

	// A site is a set of YAML files that is applied as a whole. Its changes are merged into one for each host.
	if ro.Site == "" {
		needed, err = takeOver(tx, ro, &change)
	} else {
		merged, err = mergeForSite(tx, ro, &change)
	}

	if err != nil || merged {
		return err
	}

	// Canceling a rollout deletes its unsent changes, but leaves its edit in the desired state, from which this change is
	// rendered. The change therefore delivers that edit too, so add it to Keys, which lists what the change delivers.
	for _, w := range withdrawnIn(tx.Untracked(), &change) {
		change.Keys = union(change.Keys, w.Keys)
	}

	// An action, such as a reboot, runs on selected hosts. Other rollouts deliver an edit.
	isAction := ro.Action != nil
	row, ok := state.Edit[model.RolloutHostRow](tx, model.RolloutHostKey(ro.Key(), change.HostID))
	if !ok {
		h, _ := state.Get[model.HostRow](tx, change.HostID) // it exists, because it has just received the change
		row = NewRolloutHost(ro, h)
		row.First = change.OrderNum

		// The hosts that an action selected already have rows. This one is affected only because one of its settings links to
		// (takes its value from) a selected host. The Follows flag makes it receive the change without running the action.
		row.Linked = isAction
		row.Follows = isAction
	}

	// A host on which the action failed does not need the change either, because a retry renders its files again.
	if !needed || (isAction && row.State == model.RolloutFailed) {
		if err := agents.DeleteUnsent(tx, &change, model.RolloutCanceled, ""); err != nil {
			return err
		}

		return agents.CompareApplied(tx, change.HostID)
	}

	scheduleChange(row, &change, isAction, tx.Now())
	if err := state.Put(tx, row); err != nil {
		return err
	}

	return state.Put(tx, &change)
}

// scheduleChange adds c to a host's row of a rollout, and updates the row's state and c.Held to match. isAction is set
// if the rollout runs an action on selected hosts instead of delivering an edit.
func scheduleChange(row *model.RolloutHostRow, c *model.Change, isAction bool, now time.Time) {
	switch {
	case isAction && row.State == model.RolloutRunning: // it is this host's turn
		c.Held = false
	case isAction && row.State != model.RolloutPending:
		c.Held = true
		requeueHost(row)
	case isAction || c.Held:
		c.Held = true
		row.State = model.RolloutPending
	default:
		row.State = model.RolloutRunning
		row.Started = now
	}

	row.Changes = append(row.Changes, c.OrderNum)
	row.Idle = false
}

// requeueHost gives another turn to a host that has finished an action. That happens when the host links to a setting
// that the action later changes on another host.
func requeueHost(row *model.RolloutHostRow) {
	row.State = model.RolloutPending
	row.Follows = true
	row.Changes = nil
	row.Reason = ""
	row.Ended = time.Time{}
}

// applicationsOf returns the names of the applications that a change's tasks belong to. The tasks must be loaded.
func applicationsOf(c *model.Change) (names []string) {
	for i := range c.Tasks {
		if name := c.Tasks[i].Origin.Application; !slices.Contains(names, name) {
			names = append(names, name)
		}
	}

	return names
}

// WithdrawChanges deletes the unsent changes that a rollout has queued for a host. It also deletes later changes to the
// same applications, because they were rendered from a desired state that the host must not receive.
func WithdrawChanges(tx *state.Tx, ro *model.RolloutRow, hostID string) error {
	if err := CatchUp(tx, hostID); err != nil {
		return err
	}

	var apps []string
	for _, change := range agents.ByNumber(state.List[model.Change](tx, model.OpenChangesOf(hostID))) {
		// Leave a change that was already sent, and the changes of the rollout that reverts this one.
		if change.Order != "" ||
			(ro.Outcome == model.RolloutReverted && change.Rollout == model.RolloutKey(ro.OrgID, ro.ReplacedBy)) {
			continue
		}

		reason := ""
		own := applicationsOf(lookup.WithTasks(tx, change))
		switch {
		case change.Rollout == ro.Key():
			apps = append(apps, own...)
		case slices.ContainsFunc(own, func(name string) bool { return slices.Contains(apps, name) }):
			reason = "it depended on rollout " + ro.ID + ", which was canceled"
		default:
			continue
		}

		if err := agents.DeleteUnsent(tx, change, model.RolloutCanceled, reason); err != nil {
			return err
		}
	}

	return agents.CompareApplied(tx, hostID)
}

// CheckNothingHeld returns Conflict if a later rollout is holding back a change to an application that row's rollout
// changed on the host. A revert is rendered from the latest desired state, so it would deliver that change early.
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
