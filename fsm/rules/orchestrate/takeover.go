package orchestrate

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// Two rules keep work that is out of date from hosts:
//
//   - A change takes over the waiting changes that it corrects, and the same application's changes in between
//     (takeOver).
//   - A write that takes another rollout's edit to hosts keeps the limits of that rollout (inheritWaves).

// corrects reports whether a change writes one of the Keys of an earlier change of its application again, and whether
// it writes all.
func corrects(c *model.Change, earlier []string) (some, all bool) {
	many := func(key string) string { // what stands for it among too many
		if strings.HasPrefix(key, model.KeyResource) {
			return model.KeyResource
		}

		return model.KeySettings
	}

	all = len(earlier) > 0
	for _, key := range earlier {
		written := key != many(key) && slices.Contains(c.Keys, key)
		perhaps := slices.ContainsFunc(c.Keys, func(own string) bool { return own == many(key) || key == many(own) })
		some = some || written || perhaps
		all = all && written
	}

	return some, all
}

// unsentBefore returns, with their tasks, the unsent changes that c's application has before c. The turn of the first n
// has come. An offline host gets the programs of all its changes one by one, as the contract says.
func unsentBefore(r state.Reader, c *model.Change) (earlier []*model.Change, n int) {
	open := agents.ByNumber(state.List[model.Change](r, model.OpenChangesOf(c.HostID)))
	if len(open) == 0 || open[0].OrderNum >= c.OrderNum {
		return nil, 0
	}

	a, enrolled := state.Find[model.Agent](r, model.AgentOfHost(c.HostID))
	offline := enrolled && agents.IsOffline(r, a)
	waits := false
	for _, e := range open {
		if e.Order != "" || e.OrderNum >= c.OrderNum {
			continue
		}

		waits = waits || agents.WithheldReason(r, e) != ""
		e = lookup.WithTasks(r, e)
		if slices.Contains(applicationsOf(e), c.Tasks[0].Origin.Application) {
			earlier = append(earlier, e)
			if !waits && (!offline || plan.RunsPrograms(e.Tasks)) {
				n = len(earlier)
			}
		}
	}

	return earlier, n
}

// replacedHost returns the row of a host in the edit that ro corrects or reverts, or nil.
func replacedHost(r state.Reader, ro *model.RolloutRow, hostID string) *model.RolloutHostRow {
	if ro.Replaces == "" || ro.Action != nil {
		return nil
	}

	// see takeOverSite
	if old, ok := state.Get[model.RolloutRow](r, model.RolloutKey(ro.OrgID, ro.Replaces)); ok && ofSameSite(ro, old) {
		return nil
	}

	row, _ := state.Get[model.RolloutHostRow](r, model.RolloutHostKey(model.RolloutKey(ro.OrgID, ro.Replaces), hostID))
	return row
}

// outdated returns the unsent changes that c would take over. They start at the first waiting change that c corrects,
// or at the first change of the rollout that ro replaces. All later changes were rendered from the same desired state,
// so they are out of date too.
func outdated(r state.Reader, ro *model.RolloutRow, c *model.Change) []*model.Change {
	earlier, due := unsentBefore(r, c)
	old := replacedHost(r, ro, c.HostID)
	for i, e := range earlier {
		some, _ := corrects(c, e.Keys)
		some = some && i >= due && e.Rollout != ro.Key()
		if !some && (old == nil || e.OrderNum < old.First) {
			continue
		}

		// A deferred plan has rendered it after that write.
		for some && i > due && !earlier[i-1].Created.Before(writtenAt(r, e)) {
			i--
		}

		// A paused restart has nothing that could be out of date.
		return slices.DeleteFunc(earlier[i:], func(e *model.Change) bool {
			return agents.HeldBackReason(r, e) != "" && len(e.Keys) == 0 &&
				!slices.ContainsFunc(e.Tasks, func(t model.Task) bool {
					return t.Monitor != nil || t.Content+t.Fail != ""
				})
		})
	}

	return nil
}

// writtenAt returns when the write of a change was made.
func writtenAt(r state.Reader, c *model.Change) time.Time {
	if ro, ok := state.Get[model.RolloutRow](r, c.Rollout); ok && ro.Action == nil {
		return ro.Created
	}

	return c.Created
}

// mayTake reports whether a change of ro may take over an earlier one: it replaces all of it, or keeps the limits of
// its rollout.
func mayTake(r state.Reader, ro *model.RolloutRow, c, earlier *model.Change) bool {
	if _, all := corrects(c, earlier.Keys); all || agents.HeldBackReason(r, earlier) == "" {
		return true
	}

	other, _ := state.Get[model.RolloutRow](r, earlier.Rollout) // it holds the change back
	return other.ID == ro.ID || other.ID == ro.Replaces || slices.Contains(ro.Carries, other.ID)
}

// takeOver merges the outdated changes into c, so that the host never gets the state in between. It returns false if c
// reverts something that never reached the host.
func takeOver(tx *state.Tx, ro *model.RolloutRow, queued *model.Change) (needed bool, err error) {
	old := replacedHost(tx, ro, queued.HostID)
	if old == nil && len(state.Keys[model.Change](tx.Untracked(), model.OpenChangesOf(queued.HostID))) < 2 {
		return true, nil
	}

	c := lookup.WithTasks(tx, queued)

	// results of agents must not conflict with the write
	if earlier, due := unsentBefore(tx.Untracked(), c); old == nil && due == len(earlier) {
		return true, nil
	}

	taken := outdated(tx, ro, c)
	if old == nil && slices.ContainsFunc(taken, func(e *model.Change) bool { return !mayTake(tx.Untracked(), ro, c, e) }) {
		return true, nil
	}

	lists, needed, err := remainingWork(tx, ro, old, c)
	for _, e := range taken {
		switch {
		case err != nil:
		case len(applicationsOf(e)) > 1:
			err = agents.DeleteUnsent(tx, e, model.RolloutCanceled, "it contained what rollout "+ro.ID+" has replaced")
		case ro.Reverts && old != nil && e.Rollout == old.Rollout:
			err = agents.DeleteUnsent(tx, e, model.RolloutCanceled, "reverted before its turn")
		default:
			lists = append(lists, e.Tasks)
			c.Keys = slices.Concat(c.Keys, e.Keys)
			c.Retries = cmp.Or(c.Retries, e.Retries)
			c.Warnings = slices.Concat(c.Warnings, e.Warnings)
			err = agents.DeleteUnsent(tx, e, model.RolloutSkipped, "rollout "+ro.ID+" took over")
		}
	}

	if err != nil || len(lists) == 0 {
		return needed, err
	}

	c.Keys = union(c.Keys)
	c.Warnings = union(c.Warnings)
	c.Tasks = plan.JoinTasks(append(lists, c.Tasks)...)
	err = agents.CreateChange(tx, c)
	*queued = *c
	return true, err
}

// remainingWork returns the tasks that failed on a host in the rollout that ro corrects, and whether the host needs c.
// old may be nil.
func remainingWork(
	tx *state.Tx, ro *model.RolloutRow, old *model.RolloutHostRow, c *model.Change,
) (lists [][]model.Task, needed bool, err error) {
	if old == nil {
		return nil, true, nil
	}

	needed = !ro.Reverts || !old.Started.IsZero()
	state.List[model.Change](tx, model.OpenChangesOf(c.HostID)) // only these can still change, and one read stands for all
	for _, e := range slices.Backward(slices.Collect(agents.NewestChanges(tx.Untracked(), c.HostID, old.First))) {
		if e.OrderNum >= c.OrderNum {
			continue
		}

		e = lookup.WithTasks(tx, e)
		if !slices.Contains(applicationsOf(e), c.Tasks[0].Origin.Application) {
			continue
		}

		needed = needed || e.Rollout != old.Rollout
		if e.Done && e.Failed() && !ro.Reverts && slices.Contains(old.Changes, e.OrderNum) {
			h, _ := state.Get[model.HostRow](tx, c.HostID)
			rest := plan.Retry(tx, h, e, true)
			if err := storeContents(tx, ro.OrgID, rest); err != nil {
				return nil, false, err
			}

			lists = append(lists, rest.Tasks)
			c.Retries = e.ID
			c.Secrets = model.AddOwners(c.Secrets, rest.Secrets)
		}
	}

	return lists, needed, nil
}

// sampleChanges returns, with their tasks, the changes of a write on hosts that other rollouts have not reached. For a
// deferred plan it plans one host for each combination of such rollouts.
func sampleChanges(
	tx *state.Tx, orgID string, changes []*model.Change, plans []*model.DeferredPlan,
) (samples []*model.Change) {
	r := tx.Untracked()
	for _, c := range changes {
		if unreachedBy(r, c.HostID) != "" {
			samples = append(samples, lookup.WithTasks(r, c))
		}
	}

	if len(plans) == 0 || len(state.Keys[model.RolloutRow](r, model.ActiveRolloutsOf(orgID)))+
		len(state.Keys[model.AppliedRow](r, model.WithdrawnOf(orgID))) == 0 {
		return samples
	}

	for _, p := range plans {
		scope := plan.NewScope(tx.Before(), r, p)
		seen := map[string]bool{}
		for _, ctx := range scope.Contexts() {
			others := unreachedBy(r, ctx.HostID)
			if others == "" || seen[ctx.AppID+others] {
				continue
			}

			if d := scope.Draft(r, ctx); len(d.Tasks) > 0 {
				seen[ctx.AppID+others] = true
				samples = append(samples, &model.Change{
					OrgID:    orgID,
					HostID:   ctx.HostID,
					OrderNum: math.MaxInt,
					Tasks:    d.Tasks,
					Keys:     d.Keys,
				})
			}
		}
	}

	return samples
}

// unreachedBy returns a string that names the rollouts whose changes a host has not been sent, or has withdrawn. It is
// "" without any.
func unreachedBy(r state.Reader, hostID string) (names string) {
	for _, c := range agents.ByNumber(state.List[model.Change](r, model.OpenChangesOf(hostID))) {
		if c.Order == "" && c.Rollout != "" {
			names += fmt.Sprint(c.Rollout, c.Held)
		}
	}

	if a, ok := state.Get[model.AppliedRow](r, hostID); ok {
		for _, w := range a.Withdrawn {
			names += w.Rollout
		}
	}

	return names
}

// replaceCorrected makes ro the correction of an earlier edit of the same application, setting or site: of the oldest
// that has stopped, or else of one that has a waiting change which ro corrects.
func replaceCorrected(tx *state.Tx, ro *model.RolloutRow, samples []*model.Change) error {
	if (ro.Edit == nil && ro.Site == "") || ro.Reverts {
		return nil
	}

	r := tx.Untracked()
	found := slices.DeleteFunc(state.List[model.RolloutRow](r, model.ActiveRolloutsOf(ro.OrgID)),
		func(old *model.RolloutRow) bool {
			return old.Halt != model.RolloutStopped
		})

	slices.SortFunc(found, func(a, b *model.RolloutRow) int { return a.Created.Compare(b.Created) })
	for _, c := range samples {
		for _, e := range outdated(r, ro, c) {
			some, _ := corrects(c, e.Keys)
			if old, ok := state.Get[model.RolloutRow](r, e.Rollout); ok && some {
				found = append(found, old)
			}
		}
	}

	i := slices.IndexFunc(found, func(old *model.RolloutRow) bool {
		return old.Outcome == "" && (ro.Edit.Overlaps(old.Edit) || (ofSameSite(ro, old) && old.Halt == model.RolloutStopped))
	})
	if i < 0 {
		return nil
	}

	old, _ := state.Edit[model.RolloutRow](tx, found[i].Key())
	ro.Replaces = old.ID
	old.ReplacedBy = ro.ID
	old.Outcome = model.RolloutReplaced
	return state.Put(tx, old)
}

// inheritWaves gives ro the limits of the rollouts whose edits c takes to its host: those that it takes over, and those
// that were canceled there. If c replaces such an edit, waves that the write has asked for hold instead. Error:
// Conflict (one is paused).
func inheritWaves(r state.Reader, ro *model.RolloutRow, c *model.Change, hosts int, asked bool) error {
	for _, e := range outdated(r, ro, c) {
		other, ok := state.Get[model.RolloutRow](r, e.Rollout)
		held := agents.HeldBackReason(r, e) != ""
		if !ok || other.ID == ro.ID || (!held && !other.InWaves()) { // a released change gives its place in the wave away
			continue
		}

		some, all := corrects(c, e.Keys)
		switch halt := other.HaltIn(r.Epoch()); {
		case other.ID == ro.Replaces && (ro.Reverts || (other.Halt == model.RolloutStopped && len(other.Carries) == 0)):
			// SetWaves has its waves
		case all && (asked || hosts == 1):
		case all, ofSameSite(ro, other) && other.Halt == model.RolloutStopped:
			slowDown(r, ro, other, hosts)
		case held && !some && other.ID != ro.Replaces && (halt == model.RolloutPaused || halt == model.RolloutStopped):
			return model.Errorf(model.Conflict, "this write would take rollout %s, which is %s, "+
				"to hosts that it has not reached: resume, cancel or revert it first", other.ID, halt)
		default:
			slowDown(r, ro, other, hosts, append(slices.Clip(other.Carries), other.ID)...)
		}
	}

	for _, w := range withdrawnIn(r, c) {
		_, replaced := corrects(c, w.Keys)
		canceled := &model.RolloutRow{Waves: w.Waves}
		switch {
		case hosts == 1:
		case replaced && (asked || ro.Reverts):
		case replaced:
			slowDown(r, ro, canceled, hosts)
		default:
			slowDown(r, ro, canceled, hosts, w.Rollout)
		}
	}

	return nil
}

// withdrawnIn returns the canceled edits that a change may contain.
func withdrawnIn(r state.Reader, c *model.Change) []model.Withdrawn {
	a, ok := state.Get[model.AppliedRow](r, c.HostID)
	if !ok || len(a.Withdrawn) == 0 {
		return nil
	}

	tasks := c.Tasks
	if tasks == nil {
		tasks = lookup.WithTasks(r, c).Tasks
	}

	return slices.DeleteFunc(slices.Clone(a.Withdrawn), func(w model.Withdrawn) bool {
		name := lookup.ApplicationName(r, w.AppID)
		return !slices.ContainsFunc(tasks, func(t model.Task) bool {
			return t.Verb == plan.VerbApply && (w.AppID == "" || t.Origin.Application == name)
		})
	})
}

// slowDown makes a rollout keep the limits of another in each environment, and records the rollouts whose edits it
// carries.
func slowDown(r state.Reader, ro, other *model.RolloutRow, hosts int, carried ...string) {
	if other.InWaves() {
		limits := other.Waves
		if ro.Reverts { // as in SetWaves
			limits.Check = ""
			limits.Soak = ""
		}

		if ro.Waves.Check == "" && limits.Check != "" {
			ro.Author = other.Author
		}

		own := map[string]model.Waves{}
		for _, id := range slices.AppendSeq(slices.Collect(maps.Keys(ro.Environments)), maps.Keys(other.Environments)) {
			there := min(hosts, len(state.Keys[model.HostRow](r, model.ObjectsOf(id))))
			own[id] = ro.WavesIn(id).Stricter(other.WavesIn(id), there)
		}

		ro.Waves = ro.Waves.Stricter(limits, hosts)
		ro.Environments = own
		ro.Active = true
	}

	ro.Carries = union(ro.Carries, carried)
}

// InheritWaves gives the rollout of an action the limits of the rollouts whose edits a transaction takes to hosts.
// Error: Conflict (one is paused).
func InheritWaves(tx *state.Tx, ro *model.RolloutRow) error {
	changes := OwnChanges(tx)
	plans := ownPlans(tx)
	samples := sampleChanges(tx, ro.OrgID, changes, plans)
	if len(samples) == 0 {
		return nil
	}

	hosts := max(countHosts(changes, plans),
		ro.Unlisted+len(state.Keys[model.RolloutHostRow](tx.Untracked(), model.ObjectsOf(ro.Key()))))
	for _, c := range samples {
		if err := inheritWaves(tx.Untracked(), ro, c, hosts, true); err != nil {
			return err
		}
	}

	return nil
}

// union returns the strings of some lists, sorted and each once.
func union(lists ...[]string) []string {
	return slices.Compact(slices.Sorted(slices.Values(slices.Concat(lists...))))
}
