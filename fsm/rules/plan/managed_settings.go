package plan

import (
	"bytes"
	"maps"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// MissingSecrets returns the parameters of a context's application that ask for a generated secret and have no setting
// yet.
func MissingSecrets(r state.Reader, ctx *model.ContextRow) (missing []model.Parameter) {
	app, ok := state.Get[model.ApplicationRow](r, ctx.AppID)
	if !ok || !app.Document.IsTemplate() { // older documents may have kept a field of that name
		return nil
	}

	for _, p := range app.Document.Parameters {
		if p.Generate > 0 && ActiveSetting(r, ChainOf(r, lookup.OwnerOf(ctx)), p.Key) == nil {
			missing = append(missing, p)
		}
	}

	return missing
}

// assumeGenerated adds a masked placeholder for each secret that installing the chain's application would generate. The
// chain must come from listedChain.
func (c Chain) assumeGenerated(r state.Reader, host *model.HostRow) {
	for _, p := range *c.Templated.ParameterList() {
		if p.Generate > 0 && ActiveSetting(r, c, p.Key) == nil {
			row := &model.SettingRow{
				Owner:  lookup.OwnerOf(host),
				Name:   p.Key,
				Value:  []byte(lookup.Mask),
				Schema: model.SecretSchema(nil),
			}

			c.listed[row.Key()] = row
		}
	}
}

// checkEmptyLists keeps a list of hosts that Muster maintains from removing resources by becoming empty. It returns an
// Invalid error if a field of the application reads such an empty list, and the machine has or will get a resource of
// the application that the expansion lacks or declares absent.
//
// The error makes the expansion fail, which stops every kind of plan until the list has a host again.
func checkEmptyLists(r state.Reader, host *model.HostRow, app, expanded *model.ApplicationRow, chain Chain) error {
	key := decidingEmptyList(r, app, chain)
	if key == "" {
		return nil
	}

	// Work out what the machine has once its open changes have run.
	had := map[resourceKey]*model.Task{}
	maps.Copy(had, appliedTo(r, host.ID))
	changes := slices.Concat(state.List[model.Change](r, model.FailedChangesOf(host.ID)),
		state.List[model.Change](r, model.OpenChangesOf(host.ID)))
	slices.SortFunc(changes, func(a, b *model.Change) int { return a.OrderNum - b.OrderNum })
	for _, c := range changes {
		tasks := lookup.WithTasks(r, c).Tasks
		for i := range tasks {
			switch t := &tasks[i]; {
			case t.Monitor == nil || t.Action != "" || (c.Done && t.Status != model.TaskOK):
			case *t.Monitor:
				had[keyOfTask(t)] = t
			case !c.Done:
				delete(had, keyOfTask(t))
			}
		}
	}

	stays := map[resourceKey]bool{}
	for _, res := range expanded.Document.Resources() {
		_, want := res.Apply()
		stays[resourceKey{res.Ref().Type, res.Ref().Key}] = want["ensure"] != model.Absent
	}

	for _, t := range inOrderOfRun(had) {
		if t.AppID == app.ID && !stays[keyOfTask(t)] && !bytes.Contains(t.Want, []byte(`"ensure":"absent"`)) {
			return model.Errorf(model.Invalid, "application %s on %s: the list of hosts %q is empty, which must not remove %s: "+
				"wait for a host, or set the value [] to accept that", app.Name, host.Name, key, title(t.Collection, t.Resource))
		}
	}

	return nil
}

// decidingEmptyList returns the alphabetically first key whose value is an empty list of hosts that a field of the
// application may read, or "". The chain must come from listedChain.
func decidingEmptyList(r state.Reader, app *model.ApplicationRow, chain Chain) (first string) {
	for _, s := range chain.listed {
		if (s.Hosts == "" && s.Link == "") || (first != "" && s.Name >= first) {
			continue
		}

		e, _ := resolveKey(r, chain, s.Name, nil)
		if e.Listed && string(e.Value) == "[]" &&
			slices.ContainsFunc(withDependents(r, app, []string{s.Name}), compile(r, app).fields.Reads) {
			first = s.Name
		}
	}

	return first
}
