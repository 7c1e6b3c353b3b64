package orchestrate

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Digests maps each host that a write affects to a digest of what the host would receive. The digests are unkeyed
// hashes that depend on secrets, so never show them to users.
type Digests map[string]string

// digestBatch is how many hosts of deferred plans are held in memory at most.
const digestBatch = 50

// DigestHosts returns the digests of all hosts that a dry run changes or deletes. It renders every host's files, but
// discards the changes that it queues for that. Comparing the digests of two runs shows whether a write still does what
// a reviewed plan showed. A host that the write creates has a different id in every run, so it is keyed by its path
// instead.
func DigestHosts(ctx context.Context, tx *state.Tx) (Digests, error) {
	if err := delivery.Deliver(tx); err != nil {
		return nil, err
	}

	ids, err := delivery.HostsInDryRun(ctx, tx)
	if err != nil {
		return nil, err
	}

	// Some hosts are affected without receiving a change, for example because they are deleted.
	digests := Digests{}
	others := removalsAndMachineWork(tx)
	for _, id := range ids {
		delete(others, id)
	}

	if err := addDigests(tx, slices.Collect(maps.Keys(others)), digests); err != nil {
		return nil, err
	}

	// Discard each batch's changes before planning the next, which bounds the memory.
	for len(ids) > 0 {
		err := tx.RunAndDiscard(func() error {
			planned, err := planFirstHosts(ctx, tx, ids[:min(len(ids), digestBatch)])
			if err != nil {
				return err
			}

			batch := ids[:planned]
			ids = ids[planned:]
			return addDigests(tx, batch, digests)
		})
		if err != nil {
			return nil, err
		}
	}

	return digests, nil
}

// DigestHost returns the digest of what a dry run has queued for one host, or "" for nothing. It may write to tx.
func DigestHost(tx *state.Tx, hostID string) (string, error) {
	out := Digests{}
	err := addDigests(tx, []string{hostID}, out)
	return out[hostID], err
}

// addDigests adds a digest for each of the given hosts that the transaction affects. It covers the host's new tasks,
// the files of a machine that is about to be provisioned, and effects without a change, such as a deletion.
func addDigests(tx *state.Tx, ids []string, digests Digests) error {
	changes := changesOfWrite(tx)
	provisioned := delivery.NewMachines(tx)
	otherEffects := removalsAndMachineWork(tx)
	for _, id := range ids {
		var tasks []model.Task
		for _, change := range changes[id] {
			tasks = append(tasks, lookup.WithTasks(tx, change).Tasks...)
		}

		var files []string
		host, exists := state.Get[model.HostRow](tx, id)

		// Nothing is queued for a new machine until its agent enrolls, so plan what it would receive then.
		if machine := provisioned[id]; machine != nil && exists {
			installs, err := installationTasks(tx, host, machine)
			if err != nil {
				return err
			}

			tasks = append(tasks, installs...)
			files = plan.MachineFileDigests(tx, host)
		}

		key := id
		if exists {
			tasks = normalizeTasks(tx, host, tasks)
			key = digestKey(tx, host)
		}

		// A plan that has promised to change nothing must not apply once the host is managed.
		if exists && host.Observed {
			files = append(files, string(model.ModeObserved))
		}

		if len(tasks) > 0 || otherEffects[id] != "" {
			digests[key] = state.Digest(model.ToJSON([]any{otherEffects[id], files, tasks}))[:32]
		}
	}

	return nil
}

// installationTasks returns the tasks of all changes that planInstallation plans.
func installationTasks(tx *state.Tx, h *model.HostRow, i *model.MachineRow) (tasks []model.Task, err error) {
	changes, err := planInstallation(tx, h, i)
	for _, c := range changes {
		tasks = append(tasks, c.Tasks...)
	}

	return tasks, err
}

// digestKey returns the key of a host in Digests: its id, or its path if the transaction created it.
func digestKey(tx *state.Tx, h *model.HostRow) string {
	if _, existed := state.Get[model.HostRow](tx.Before(), h.ID); existed {
		return h.ID
	}

	return lookup.Path(tx, h)
}

// changesOfWrite returns the changes that a transaction has caused, by host. It omits changes that were queued only to
// catch up on earlier writes.
func changesOfWrite(tx *state.Tx) map[string][]*model.Change {
	isNew := func(key string) bool {
		_, committed := state.Get[model.RolloutRow](tx.Before(), key)
		return !committed
	}

	own := delivery.OwnChanges(tx)
	byHost := map[string][]*model.Change{}
	for _, c := range delivery.PlannedChanges(tx) {
		if slices.Contains(own, c) || slices.ContainsFunc(c.Rollouts(), isNew) {
			byHost[c.HostID] = append(byHost[c.HostID], c)
		}
	}

	return byHost
}

// removalsAndMachineWork describes, by host, the effects of a transaction that are not changes: driver operations, and
// the deletion of machines and hosts.
func removalsAndMachineWork(tx *state.Tx) map[string]string {
	out := map[string]string{}
	for _, w := range state.Changed[model.MachineWork](tx) {
		if w.New == nil {
			continue
		}

		// A plan to destroy one machine must not apply to its successor. The destruction comes first, because the two
		// operations of a rebuild are listed in the order of their random IDs.
		if w.New.Do == model.ActionDestroy {
			out[w.New.HostID] = "destroy " + w.New.MachineID + " " + out[w.New.HostID]
		} else {
			out[w.New.HostID] += string(w.New.Do) + " "
		}
	}

	for _, i := range state.Changed[model.MachineRow](tx) {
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

// normalizeTasks removes from tasks whatever differs between two runs of the same write: new ids, the order that
// follows from them, and timestamps in files. A task that reads a secret is represented by its inputs instead of its
// result, because whether the result changed would tell a template's author something about the secret.
func normalizeTasks(tx *state.Tx, host *model.HostRow, tasks []model.Task) []model.Task {
	for i := range tasks {
		task := tasks[i].Planned()
		hasPassword := task.Type == model.TypeUsers && bytes.Contains(task.Want, []byte(`"password"`))
		if task.Secret || task.Inputs != "" || hasPassword {
			inputs := plan.InputsDigest(revision.ViewOf(tx, host.ID), host, &task)
			if inputs == "" { // the write uninstalls it
				inputs = plan.InputsDigest(revision.ViewOf(tx.Before(), host.ID), host, &task)
			}

			task.Inputs = inputs
			task.Content = ""
			task.Want = nil
			task.Watch = nil
			task.Fail = ""
		}

		// A new application has a different id in every run, and Restart holds task numbers, which depend on the order.
		task.AppID = ""
		task.Restart = nil
		tasks[i] = task
	}

	slices.SortStableFunc(tasks, func(a, b model.Task) int {
		return cmp.Compare(a.Origin.Application, b.Origin.Application)
	})
	return tasks
}
