package rollout

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// trigger is a setting that a write changes. reaches reports whether the change affects a host.
type trigger struct {
	key     string
	reaches func(*model.HostRow) bool
}

// Trigger starts the workflows whose triggers name a setting that the transaction changes, and returns their
// rollouts. Each workflow starts once, on the subset of its hosts that have a machine and inherit the setting.
// write is the request's own rollout, or nil. The runs wait until it has succeeded. Trigger returns any error from
// StartRun.
func (w World) Trigger(
	tx *state.Tx, orgID string, write *model.RolloutRow, author model.Actor,
) (runs []*model.RolloutRow, err error) {
	r := tx.Untracked()
	triggers := changedSettings(tx, write)
	if len(triggers) == 0 {
		return nil, nil
	}

	for _, flow := range triggerable(r, orgID) {
		hosts, err := w.triggeredHosts(r, flow, triggers, author)
		if err != nil {
			return nil, err
		}

		if len(hosts) == 0 {
			continue
		}

		if hosts, err = absorbWaitingRuns(tx, flow, write, hosts); err != nil {
			return nil, err
		}

		req := RunRequest{Workflow: flow, Author: author, Hosts: hosts, triggered: true}
		if write != nil {
			req.after = write.ID
		}

		ro, preview, err := w.StartRun(tx, req)
		if err != nil {
			return nil, err
		}

		// Only a dry run has a preview. Attach it to the transaction, where TriggeredOperations finds it.
		for _, operations := range preview.Operations {
			operations.Step = flow.Name
			tx.Note(operations)
		}

		runs = append(runs, ro)
	}

	return runs, nil
}

// absorbWaitingRuns cancels the runs of a workflow that are waiting for a rollout that write has joined, and adds
// their hosts to the given ones. The workflow then runs once, after the joined rollout.
func absorbWaitingRuns(
	tx *state.Tx, flow *model.WorkflowRow, write *model.RolloutRow, hosts []*model.HostRow,
) ([]*model.HostRow, error) {
	for _, waiting := range state.List[model.RolloutRow](tx.Before(), model.ActiveRolloutsOf(flow.OrgID)) {
		run := waiting.Workflow
		if write == nil || run == nil || run.ID != flow.ID || waiting.Outcome != "" {
			continue
		}

		if joined, ok := state.Get[model.RolloutRow](tx, model.RolloutKey(flow.OrgID, run.After)); !ok ||
			joined.ReplacedBy != write.ID {
			continue
		}

		ids, err := delivery.ListedHosts(tx.Before(), waiting)
		if err != nil {
			return nil, err
		}

		for _, id := range ids {
			host, ok := state.Get[model.HostRow](tx.Untracked(), id)
			if ok && !slices.ContainsFunc(hosts, func(h *model.HostRow) bool { return h.ID == id }) {
				hosts = append(hosts, host)
			}
		}

		canceled := *waiting
		canceled.Halt = model.RolloutCanceled
		canceled.Outcome = model.RolloutCanceled
		if err := state.Put(tx, &canceled); err != nil {
			return nil, err
		}
	}

	return hosts, nil
}

// TriggeredOperations returns what the runs would do that Trigger has started in a dry run.
func TriggeredOperations(tx *state.Tx) []model.PlanOperations {
	return state.Notes[model.PlanOperations](tx)
}

// Impact is a workflow that a change of a setting would trigger.
type Impact struct {
	Workflow *model.WorkflowRow
	Hosts    []model.ImpactedHost
}

// Impact predicts which workflows a change of the setting key at owner would trigger. It lists only the hosts that the
// actor may change, and omits a workflow that has none.
func (w World) Impact(r state.Reader, owner model.Owner, key string, actor model.Actor) (all []Impact) {
	for _, flow := range triggerable(r, owner.OrgID) {
		impact := Impact{Workflow: flow}

		// An error is ignored here, because the real write would report it.
		hosts, _ := w.triggeredHosts(r, flow, []trigger{{key, inheritsFrom(r, owner)}}, actor)
		for _, host := range hosts {
			if w.May(r, actor, host, model.PermOperate) {
				impact.Hosts = append(impact.Hosts, model.ImpactedHost{
					Name:        host.Name,
					Environment: lookup.EnvironmentName(r, host.EnvID()),
				})
			}
		}

		if len(impact.Hosts) > 0 {
			all = append(all, impact)
		}
	}

	return all
}

// triggerable returns the workflows with triggers and operations, by name.
func triggerable(r state.Reader, orgID string) []*model.WorkflowRow {
	all := slices.DeleteFunc(state.List[model.WorkflowRow](r, model.TriggeredOf(orgID)),
		func(o *model.WorkflowRow) bool {
			return len(o.Operations) == 0
		})

	return lookup.SortedByName(all, func(o *model.WorkflowRow) string { return o.Name })
}

func (w World) triggeredHosts(
	r state.Reader, o *model.WorkflowRow, all []trigger, actor model.Actor,
) ([]*model.HostRow, error) {
	own := slices.DeleteFunc(slices.Clone(all), func(t trigger) bool { return !slices.Contains(o.Triggers, t.key) })
	if len(own) == 0 {
		return nil, nil
	}

	hosts, err := w.HostsOf(r, o, actor)
	return slices.DeleteFunc(hosts, func(h *model.HostRow) bool {
		return !delivery.HasMachine(r, h.ID) || !slices.ContainsFunc(own, func(t trigger) bool { return t.reaches(h) })
	}), err
}

// changedSettings returns a trigger for each setting whose value the transaction changes. write is the request's
// rollout, or nil. If it is an action, the settings only change later, host by host, so the trigger is derived from the
// action.
func changedSettings(tx *state.Tx, write *model.RolloutRow) (all []trigger) {
	if write != nil && write.Action != nil {
		return actionTriggers(tx, write)
	}

	// A cancel restores settings in the latest state, but changes them on no host.
	if write != nil && write.Outcome == model.RolloutCanceled {
		return nil
	}

	r := tx.Untracked()
	for _, c := range state.Changed[model.SettingRow](tx) {
		if c.Old == nil || c.New == nil || !hasSameValue(c.Old, c.New) {
			s := cmp.Or(c.New, c.Old)
			inherits := inheritsFrom(r, s.Owner)

			// A track that holds the setting back triggers the workflow when it is promoted.
			all = append(all, trigger{s.BaseKey(), func(h *model.HostRow) bool {
				return inherits(h) && !revision.Holds(r, revision.TrackOf(r, h.EnvID()), state.NameOf(s))
			}})
		}
	}

	return append(all, trackTriggers(tx)...)
}

// trackTriggers returns a trigger for each setting that a promotion, a hotfix or a revert changes in its track.
func trackTriggers(tx *state.Tx) (all []trigger) {
	track, diff, ok := delivery.TrackDiff(tx)
	if !ok {
		return nil
	}

	head := revision.Head(tx.Untracked(), track)
	for _, name := range diff.Names() {
		old, _ := diff.Before.Row(head, name).(*model.SettingRow)
		current, _ := diff.After.Row(head, name).(*model.SettingRow)
		s := cmp.Or(current, old)
		if s == nil || (old != nil && current != nil && hasSameValue(old, current)) {
			continue
		}

		inherits := inheritsFrom(head, s.Owner)
		all = append(all, trigger{s.BaseKey(), func(h *model.HostRow) bool {
			return revision.TrackOf(head, h.EnvID()) == track && inherits(h)
		}})
	}

	return all
}

func hasSameValue(a, b *model.SettingRow) bool {
	hasSameSource := a.Link == b.Link && a.Property == b.Property && a.Add == b.Add
	return hasSameSource && a.Stamp == b.Stamp && bytes.Equal(a.Value, b.Value)
}

// actionTriggers returns the trigger for a new rollout that sets or deletes a setting, and nil for other rollouts. The
// trigger reaches the selected hosts on which the action would change something.
func actionTriggers(tx *state.Tx, ro *model.RolloutRow) []trigger {
	ids, err := state.DecodedContent[[]string](tx.Untracked(), ro.OrgID, ro.Selected)
	_, existed := state.Get[model.RolloutRow](tx.Before(), ro.Key())
	if existed || ro.Action.Key == "" || err != nil {
		return nil
	}

	selected := map[string]bool{}
	for _, id := range *ids {
		selected[id] = true
	}

	reaches := func(h *model.HostRow) bool {
		if !selected[h.ID] {
			return false
		}

		t := &target{tx: state.DryRun(tx.Before(), tx.Actor()), host: h, HostAction: *ro.Action}
		return !t.needsNothing()
	}

	return []trigger{{ro.Action.Key, reaches}}
}

// needsNothing reports whether a "set" or "unset" action would leave a host as it is.
func (t *target) needsNothing() bool {
	if t.Application != "" && !t.hasApplication(t.Application) {
		return true
	}

	isGuess := t.Action == "set" && resolve.HiddenSecrecy(t.tx, t.owner(), t.Key, nil) != nil
	return !isGuess && t.stillHas(&t.HostAction)
}

// inheritsFrom returns a function that reports whether the settings of an owner apply to a host.
func inheritsFrom(r state.Reader, o model.Owner) func(*model.HostRow) bool {
	return func(h *model.HostRow) bool {
		switch o.Level {
		case model.LevelOrganization, model.LevelEnvironment, model.LevelHost:
			return o.ID == h.OrgID || o.ID == h.EnvID() || o.ID == h.ID
		case model.LevelContext:
			installation, ok := state.Get[model.InstallationRow](r, o.ID)
			return ok && installation.HostID == h.ID
		case model.LevelHostgroup:
			return slices.ContainsFunc(lookup.HostgroupsOf(r, h.ID), func(g *model.HostgroupRow) bool { return g.ID == o.ID })
		case model.LevelRole:
			return slices.Contains(lookup.Membership(r, h.ID).Roles, o.ID)
		}

		return false // settings of platforms and distributions only affect new machines
	}
}
