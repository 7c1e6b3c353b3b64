package plan

import (
	"bytes"
	"maps"
	"slices"
	"sync"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// MissingSecrets returns the parameters of an installation's application that ask for a generated secret and have no
// setting yet.
func MissingSecrets(r revision.View, installation *model.InstallationRow) []model.Parameter {
	app, ok := state.Get[model.ApplicationRow](r, installation.AppID)
	if !ok {
		return nil
	}

	chain := sync.OnceValue(func() resolve.Chain { return resolve.ListedChain(r, lookup.OwnerOf(installation)) })
	return slicesx.Filter(app.Document.Parameters, func(p model.Parameter) bool {
		return p.Generate > 0 && resolve.ActiveSetting(r, chain(), p.Key) == nil
	})
}

// checkEmptyLists keeps a host list (a setting that Muster fills with the hosts matching a selector) from removing
// resources by becoming empty. It returns an Invalid error if a field of the application reads such an empty list, and
// the machine has or will get a resource of the application that expanded, the application as evaluated for the host,
// lacks or declares absent.
//
// The error makes the expansion fail, which stops every kind of plan until the list has a host again.
func checkEmptyLists(
	r state.Reader, host *model.HostRow, app, expanded *model.ApplicationRow, chain resolve.Chain,
) error {
	key := decidingEmptyList(r, app, chain)
	if key == "" {
		return nil
	}

	// Work out what the machine has once its open changes have run.
	onMachine := map[resourceKey]*model.Task{}
	maps.Copy(onMachine, appliedTo(r, host.ID))
	maps.DeleteFunc(onMachine, func(_ resourceKey, task *model.Task) bool { return isStray(task) }) // they stay anyway
	changes := slices.Concat(state.List[model.Change](r, model.FailedChangesOf(host.ID)),
		state.List[model.Change](r, model.OpenChangesOf(host.ID)))
	slices.SortFunc(changes, func(a, b *model.Change) int { return a.OrderNum - b.OrderNum })
	for _, change := range changes {
		tasks := lookup.WithTasks(r, change).Tasks
		for i := range tasks {
			switch task := &tasks[i]; {
			case !task.ManagesResource() || task.Action != "" || (change.Done && task.Status() != model.TaskOK):
			case task.KeepsResource():
				onMachine[keyOfTask(task)] = task
			case !change.Done:
				delete(onMachine, keyOfTask(task))
			}
		}
	}

	stays := map[resourceKey]bool{}
	for _, res := range expanded.Document.Resources() {
		_, want := res.Apply()
		stays[resourceKey{res.Ref().Type, res.Ref().Key}] = want["ensure"] != model.Absent
	}

	for _, task := range inOrderOfRun(onMachine) {
		if task.AppID == app.ID && !stays[keyOfTask(task)] && !bytes.Contains(task.Want, []byte(`"ensure":"absent"`)) {
			return model.Errorf(model.Invalid, "application %s on %s: the list of hosts %q is empty, which must not remove %s: "+
				"wait for a host, or set the value [] to accept that",
				app.Name, host.Name, key, ResourceTitle(task.Type, task.Resource))
		}
	}

	return nil
}

// decidingEmptyList returns the alphabetically first key whose value is an empty list of hosts that a field of the
// application may read, or "". The chain must come from ListedChain.
func decidingEmptyList(r state.Reader, app *model.ApplicationRow, chain resolve.Chain) (first string) {
	for _, s := range chain.Listed {
		mayHaveList := s.Hosts != "" || s.Link != "" || len(s.References) > 0
		key := s.BaseKey()
		if !mayHaveList || (first != "" && key >= first) {
			continue
		}

		// Expanding references can be expensive, so first make sure that the key matters.
		if !slices.ContainsFunc(withDependents(r, app, []string{key}), compile(r, app).fields.Reads) {
			continue
		}

		if e, _ := chain.Get(r, key); e.HasEmptyList() {
			first = key
		}
	}

	return first
}
