package orchestrate

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// Digests maps the id of each host that a write affects to the digest of what it gets. The digests depend on secrets
// and have no key, so do not show them.
type Digests map[string]string

// digestBatch is how many hosts of deferred plans are held in memory at once.
const digestBatch = 50

// DigestHosts returns the digests of all hosts that a dry run changes or deletes. It renders the files of each, and
// leaves tx as it was. A host that the write creates has another id each time, so its path stands for it.
func DigestHosts(ctx context.Context, tx *state.Tx) (Digests, error) {
	ids, err := hostsInDryRun(ctx, tx)
	if err != nil {
		return nil, err
	}

	out := Digests{}
	others := removalsAndMachineWork(tx)
	for _, id := range ids {
		delete(others, id)
	}

	if err := addDigests(tx, slices.Collect(maps.Keys(others)), out); err != nil {
		return nil, err
	}

	for some := range slices.Chunk(ids, digestBatch) {
		err := tx.Atomic(func() error {
			scopes := map[string]*plan.Scope{}
			for _, id := range some {
				if err := cmp.Or(ctx.Err(), catchUpTo(tx, id, ^uint64(0), scopes)); err != nil {
					return err
				}
			}

			return cmp.Or(addDigests(tx, some, out), errDiscard)
		})
		if !errors.Is(err, errDiscard) {
			return nil, err
		}
	}

	return out, nil
}

// DigestHost returns the digest of what a dry run has queued for one host, or "" for nothing. It may write to tx.
func DigestHost(tx *state.Tx, hostID string) (string, error) {
	out := Digests{}
	err := addDigests(tx, []string{hostID}, out)
	return out[hostID], err
}

// addDigests adds those of the hosts that get something.
func addDigests(tx *state.Tx, ids []string, out Digests) error {
	changes := changesOfWrite(tx)
	machines := newMachines(tx)
	other := removalsAndMachineWork(tx)
	for _, id := range ids {
		var tasks []model.Task
		var files []string
		for _, c := range changes[id] {
			tasks = append(tasks, lookup.WithTasks(tx, c).Tasks...)
		}

		h, exists := state.Get[model.HostRow](tx, id)
		if i := machines[id]; i != nil && exists {
			installs, err := planInstallation(tx, h, i)
			if err != nil {
				return err
			}

			for _, c := range installs {
				tasks = append(tasks, c.Tasks...)
			}

			files = plan.MachineFileDigests(tx, h)
		}

		if exists {
			tasks = repeatable(tx, h, tasks)
		}

		if len(tasks) == 0 && other[id] == "" {
			continue
		}

		digest := state.Digest(model.ToJSON([]any{other[id], files, tasks}))[:32]
		if _, older := state.Get[model.HostRow](tx.Before(), id); exists && !older {
			id = lookup.Path(tx, h)
		}

		out[id] = digest
	}

	return nil
}

// changesOfWrite returns the changes of a transaction by host, without those that hosts get in it for earlier writes.
func changesOfWrite(tx *state.Tx) map[string][]*model.Change {
	own := map[string]bool{"": true}
	for _, p := range state.Created[model.DeferredPlan](tx) {
		own[p.Key()] = true
	}

	for _, ro := range state.Created[model.RolloutRow](tx) {
		own[ro.Key()] = true
	}

	byHost := map[string][]*model.Change{}
	for _, c := range agents.ByNumber(state.Created[model.Change](tx)) {
		if own[c.Rollout] {
			byHost[c.HostID] = append(byHost[c.HostID], c)
		}
	}

	return byHost
}

// removalsAndMachineWork describes, by host, what a transaction does without a change.
func removalsAndMachineWork(tx *state.Tx) map[string]string {
	out := map[string]string{}
	for _, w := range state.Changed[model.MachineWork](tx) {
		if w.New != nil {
			out[w.New.HostID] += string(w.New.Do) + " "
		}
	}

	for _, i := range state.Changed[model.InstanceRow](tx) {
		if i.New == nil {
			out[i.Old.HostID] += "delete machine " + i.Old.ID + " "
		}
	}

	for _, h := range state.Changed[model.HostRow](tx) {
		if h.New == nil {
			out[h.Old.ID] += "delete host"
		}
	}

	return out
}

// repeatable strips tasks of what differs between two runs of one write: new ids, the order that follows from them, and
// the time in files. A task that reads a secret counts by its inputs, too. Whether its result has changed would tell
// the author of a template about the secret.
func repeatable(tx *state.Tx, h *model.HostRow, tasks []model.Task) []model.Task {
	for i := range tasks {
		t := tasks[i].Planned()
		if t.Secret || t.Inputs != "" {
			inputs := plan.InputsDigest(tx, h, &t)
			if inputs == "" { // the write uninstalls it
				inputs = plan.InputsDigest(tx.Before(), h, &t)
			}

			t.Inputs = inputs
			t.Content = ""
			t.Want = nil
			t.Watch = nil
			t.Fail = ""
		}

		t.AppID = ""
		t.Restart = nil
		tasks[i] = t
	}

	slices.SortStableFunc(tasks, func(a, b model.Task) int {
		return cmp.Compare(a.Origin.Application, b.Origin.Application)
	})
	return tasks
}
