package gate

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// declared is work that the rows of a transaction do not show.
type declared struct {
	hostIDs []string
	binds   any
}

// Declare makes the gates count hosts that a transaction changes only later, and that no rollout of it has selected.
// binds describes the work as JSON, or is nil. A stored request fails if it differs.
func Declare(tx *state.Tx, hostIDs []string, binds any) { tx.Note(declared{hostIDs, binds}) }

// editor is the id of a person who has written what a transaction runs.
type editor string

// WrittenBy notes who last wrote a workflow that a transaction runs. Those people cannot
// approve it.
func WrittenBy(tx *state.Tx, people ...string) {
	for _, id := range people {
		tx.Note(editor(id))
	}
}

func editorsOf(tx *state.Tx) (ids []string) {
	for _, id := range state.Notes[editor](tx) {
		if id != "" {
			ids = append(ids, string(id))
		}
	}

	slices.Sort(ids)
	return slices.Compact(ids)
}

// Include makes the gates count what a trial has done, as if tx had done it.
func Include(tx, trial *state.Tx, orgID string) error {
	e, err := effectsOf(trial, orgID)
	tx.Note(e)
	return err
}

// harmless is the key of a rollout that changes no machine.
type harmless string

// Exempt notes that a new rollout changes no machine, so that its selected hosts do not count.
func Exempt(tx *state.Tx, ro *model.RolloutRow) { tx.Note(harmless(ro.Key())) }

// effects is what a transaction does in environments with gates.
type effects struct {
	gates    map[string]model.Gates     // by id of the environment, before the transaction
	hosts    map[string]map[string]bool // ids of the changed hosts by environment id; empty if a rollout only resumes
	future   map[string]bool            // ids of the environments whose future hosts it changes too
	atOnce   map[string][]string        // ids of the hosts whose driver begins to work, which no rollout can hold back
	weakened map[string]string          // how, by id of the environment
	required map[string]string          // why approval is needed however few hosts change, by id of the environment
}

// effectsOf reads the effects from the rows that a transaction has written. Only its read of the gates is tracked.
func effectsOf(tx *state.Tx, orgID string) (effects, error) {
	e := effects{
		hosts:    map[string]map[string]bool{},
		future:   map[string]bool{},
		atOnce:   map[string][]string{},
		weakened: map[string]string{},
		required: map[string]string{},
	}

	delivery.GatesOf(tx, orgID)
	e.gates = delivery.GatesOf(tx.Before(), orgID)
	if len(e.gates) == 0 {
		return e, nil
	}

	ids, err := ChangedHosts(tx)
	for _, id := range ids {
		e.add(tx, id)
	}

	for _, reach := range revision.ReachesOf(tx, orgID) {
		e.addReach(tx, reach)
	}

	e.addReach(tx, triggerReach(tx, orgID))

	for _, id := range drivenHosts(tx) {
		for _, envID := range e.add(tx, id) {
			e.atOnce[envID] = append(e.atOnce[envID], id)
		}
	}

	for _, c := range state.Changed[model.RolloutRow](tx) {
		if resumed(c) {
			for _, row := range state.List[model.RolloutHostRow](tx.Before(), model.ObjectsOf(c.New.Key())) {
				e.touch(row.EnvID)
			}
		}
	}

	for _, id := range ReattachedHosts(tx) {
		e.addNextMachine(tx, id)
	}

	e.addMachines(tx, orgID)
	e.addDestructions(tx)
	e.addSessionRequests(tx)
	e.findWeakened(tx, orgID)
	for _, other := range state.Notes[effects](tx) {
		maps.Copy(e.weakened, other.weakened)
		maps.Copy(e.required, other.required)
		maps.Copy(e.future, other.future)
		for envID, hosts := range other.hosts {
			e.touch(envID)
			maps.Copy(e.hosts[envID], hosts)
		}
	}

	return e, err
}

// addReach counts every host that a revision can affect, even if it gets no change today. Otherwise a condition that is
// false for now, or a role that no host has yet, would carry a change past the gates.
func (e effects) addReach(tx *state.Tx, reach revision.Reach) {
	for id := range reach.Hosts {
		e.add(tx, id)
		e.addNextMachine(tx, id)
	}

	for envID := range reach.Environments {
		if !e.touch(envID) {
			continue
		}

		e.future[envID] = true
		for _, id := range state.Keys[model.HostRow](tx.Before(), model.ObjectsOf(envID)) {
			e.add(tx, id)
		}
	}
}

func resumed(c state.RowChange[model.RolloutRow]) bool {
	return c.Old != nil && c.New != nil && c.Old.HaltIn(c.New.Epoch) != "" && c.New.Halt == ""
}

// touch records that the gates of an environment apply, and reports whether it has any.
func (e effects) touch(envID string) bool {
	_, gated := e.gates[envID]
	if gated && e.hosts[envID] == nil {
		e.hosts[envID] = map[string]bool{}
	}

	return gated
}

// add counts a host in its environments before and after the transaction, and returns those with gates.
func (e effects) add(tx *state.Tx, hostID string) (envIDs []string) {
	if !inService(tx.Before(), hostID) {
		return nil
	}

	for _, r := range []state.Reader{tx.Before(), tx.Untracked()} {
		if h, ok := state.Get[model.HostRow](r, hostID); ok && e.touch(h.EnvID()) {
			e.hosts[h.EnvID()][hostID] = true
			envIDs = append(envIDs, h.EnvID())
		}
	}

	return slices.Compact(envIDs)
}

// inService reports whether a host has a machine that is not new. A machine that only waits for another agent is not.
func inService(r state.Reader, hostID string) bool {
	i, ok := state.Get[model.MachineRow](r, hostID)
	if !ok || !i.Provisioning {
		return ok
	}

	_, driven := state.Get[model.MachineWork](r, i.ID)
	counter, changed := state.Get[model.ChangeCounter](r, hostID)
	return !driven && changed && counter.Next > 0
}

// ChangedHosts returns the IDs of the hosts that a transaction changes in ways that the reach of a revision does not
// cover, such as actions, moves and renames.
func ChangedHosts(tx *state.Tx) ([]string, error) {
	ids := delivery.AffectedHosts(tx, state.Created[model.DeferredPlan](tx))

	chosen, err := chosenHosts(tx)
	ids = append(ids, chosen...)
	before := tx.Before()
	withdraws := false
	earlier := func(key string) bool {
		_, rollout := state.Get[model.RolloutRow](before, key)
		return rollout
	}

	for _, c := range state.Changed[model.Change](tx) {
		withdraws = withdraws || c.Old != nil
	}

	for _, c := range delivery.OwnChanges(tx) {
		ids = append(ids, c.HostID)
	}

	for _, row := range state.Created[model.RolloutHostRow](tx) {
		if !earlier(row.Rollout) {
			ids = append(ids, row.HostID)
		}
	}

	// A rename sends nothing, but reaches the machine with the next change.
	for _, c := range state.Changed[model.NotAppliedRow](tx) {
		if c.New != nil && !withdraws {
			ids = append(ids, c.New.HostID)
		}
	}

	for _, c := range state.Changed[model.MachineRow](tx) {
		if c.New == nil {
			ids = append(ids, c.Old.HostID)
		}
	}

	for _, c := range moves(tx) {
		ids = append(ids, c.New.ID)
	}

	return ids, err
}

// chosenHosts returns the ids of the hosts that a transaction selects for an action, retries, or declares.
func chosenHosts(tx *state.Tx) (ids []string, err error) {
	for _, d := range state.Notes[declared](tx) {
		ids = append(ids, d.hostIDs...)
	}

	for _, c := range state.Changed[model.RolloutHostRow](tx) {
		if c.Old != nil && c.New != nil && c.New.State == model.RolloutFailed && c.New.Attempt < c.Old.Attempt {
			ids = append(ids, c.New.HostID)
		}
	}

	for _, c := range state.Changed[model.RolloutRow](tx) {
		switch {
		case c.New == nil, slices.Contains(state.Notes[harmless](tx), harmless(c.New.Key())):
		case c.Old == nil && c.New.Selected != "":
			selected, err := state.DecodedContent[[]string](tx, c.New.OrgID, c.New.Selected)
			if err != nil {
				return nil, fmt.Errorf("read the selected hosts: %w", err)
			}

			ids = append(ids, *selected...)
		case c.Old != nil && c.New.Attempt > c.Old.Attempt:
			for _, row := range state.List[model.RolloutHostRow](tx.Before(), model.ObjectsOf(c.New.Key())) {
				if row.State == model.RolloutFailed {
					ids = append(ids, row.HostID)
				}
			}
		}
	}

	return ids, nil
}

// startedWork returns the work of drivers that a transaction begins or repeats, apart from provisioning.
func startedWork(tx *state.Tx) (all []*model.MachineWork) {
	for _, c := range state.Changed[model.MachineWork](tx) {
		if c.New == nil || !c.New.Blocks() || c.New.Provisions() {
			continue
		}

		if c.Old == nil || c.Old.Failed || c.Old.Mark != c.New.Mark {
			all = append(all, c.New)
		}
	}

	return all
}

func drivenHosts(tx *state.Tx) []string {
	return slicesx.Map(startedWork(tx), func(w *model.MachineWork) string { return w.HostID })
}

func moves(tx *state.Tx) []state.RowChange[model.HostRow] {
	return slices.DeleteFunc(state.Changed[model.HostRow](tx), func(c state.RowChange[model.HostRow]) bool {
		return c.Old == nil || c.New == nil || c.Old.EnvID() == c.New.EnvID()
	})
}

// findWeakened records the gates that a transaction weakens, also by deleting their environment or by moving a machine
// out of it.
func (e effects) findWeakened(tx *state.Tx, orgID string) {
	r := tx.Untracked()
	if org, ok := state.Get[model.OrganizationRow](r, orgID); !ok || org.BeingDeleted() { // it has no machines
		return
	}

	after := delivery.GatesOf(r, orgID)
	for _, c := range moves(tx) {
		if from := c.Old.EnvID(); after[c.New.EnvID()].Weakens(e.gates[from]) && inService(tx.Before(), c.New.ID) {
			e.weakened[from] = "it moves hosts to an environment with weaker gates"
		}
	}

	for id, old := range e.gates {
		if env, ok := state.Get[model.EnvironmentRow](r, id); !ok || env.BeingDeleted() {
			e.weakened[id] = "it deletes the environment with its gates"
		} else if env.Gates.Weakens(old) {
			e.weakened[id] = fmt.Sprintf("it weakens the gates from (%s) to (%s)", old, env.Gates)
		} else if LeavesPromotion(tx, id) {
			e.weakened[id] = "it changes promoteFrom"
		}
	}

	for id := range e.weakened {
		e.touch(id)
	}
}

// LeavesPromotion reports whether a transaction removes the PromoteFrom of an environment, or points it at another
// environment. Either lets changes in that the earlier source has never released, so it counts as weakening a gate.
func LeavesPromotion(tx *state.Tx, envID string) bool {
	sourceIn := func(r state.Reader) string {
		env, ok := state.Get[model.EnvironmentRow](r, envID)
		if !ok || env.PromoteFrom == "" {
			return ""
		}

		return strings.Join(state.Keys[model.EnvironmentRow](r, model.ObjectNamed(env.OrgID, env.PromoteFrom)), "")
	}

	old := sourceIn(tx.Before())
	return old != "" && old != sourceIn(tx.Untracked())
}

// Rollouts returns the rollouts that a transaction begins, resumes or retries.
func Rollouts(tx *state.Tx) (all []*model.RolloutRow) {
	for _, c := range state.Changed[model.RolloutRow](tx) {
		if c.New != nil && (c.Old == nil || resumed(c) || c.New.Attempt > c.Old.Attempt) {
			all = append(all, c.New)
		}
	}

	return all
}

// Binding returns a digest of what a transaction does apart from the changes in its plan: its actions with their hosts,
// the work of drivers, editors, and gates. An approval holds only for the same digest.
func Binding(tx *state.Tx) (string, error) {
	hosts, err := chosenHosts(tx)
	slices.Sort(hosts)
	parts := []any{slices.Compact(hosts), editorsOf(tx)}
	for _, d := range state.Notes[declared](tx) {
		parts = append(parts, d.binds)
	}

	var actions []string // the order of new rollouts is random
	for _, ro := range Rollouts(tx) {
		// The plan shows all of it, and the dry run of stages adds one for its changes.
		if ro.Action == nil && ro.Waves.Check == "" {
			continue
		}

		action := []any{ro.Action, ro.Waves.Check}
		if run := ro.Workflow; run != nil {
			action = append(action, run.ID, run.Operations)
		}

		actions = append(actions, string(model.ToJSON(action)))
	}

	// A plan omits edits that take effect only later, so an approval also names the revisions that it covers.
	for _, row := range state.Created[model.RevisionRow](tx) {
		parts = append(parts, row.Promotes, row.Undoes)
	}

	parts = append(parts, assignedContent(tx))

	for _, w := range startedWork(tx) {
		parts = append(parts, w.MachineID, w.Do)
	}

	for _, c := range state.Changed[model.EnvironmentRow](tx) {
		if c.Old != nil && !c.Old.Gates.IsZero() {
			parts = append(parts, c.Old.ID, c.Old.Gates)
		}
	}

	slices.Sort(actions)
	return state.Digest(model.ToJSON(append(parts, actions))), err
}
