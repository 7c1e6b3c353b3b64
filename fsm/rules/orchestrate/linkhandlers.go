package orchestrate

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// withLinkHandlers runs write, which creates, deletes or moves what is at some paths, and runs the handlers for the
// given keys of the owner and for settings that link to these paths. For an organization that is being imported it runs
// only write, since no host has a machine.
func withLinkHandlers(tx *state.Tx, o model.Owner, keys []string, write func() error, paths ...string) error {
	if isImporting(tx, o.OrgID) {
		return write()
	}

	return withHandlers(tx, o, slices.Concat(keys, linkedKeys(tx, o.OrgID, paths...)), Trigger{Handlers: true}, write)
}

// createLinked stores a new object with its settings. Handlers run for the given keys, and where links already led to
// it. Errors: Invalid, Conflict (the name is taken).
func createLinked[T any, P namedRow[T]](tx *state.Tx, row *T, settings []model.Setting, keys ...string) error {
	if err := checkNameFree(tx, P(row)); err != nil {
		return err
	}

	o := lookup.OwnerOf(P(row))
	return withLinkHandlers(tx, o, keys, func() error {
		if err := state.Put[T, P](tx, row); err != nil {
			return err
		}

		return createSettings(tx, o, settings)
	}, lookup.Path(tx, P(row)))
}

// deleteLinked deletes a row with its dependents. Handlers run for the given keys, and where links led to it.
func deleteLinked(tx *state.Tx, row state.Row, keys ...string) error {
	return withLinkHandlers(tx, lookup.OwnerOf(row), keys, func() error {
		deleteRow(tx, row)
		return nil
	}, lookup.Path(tx, row))
}

// object is the row of an object with a name.
type object interface {
	state.Row
	Base() *model.Object
}

// rename gives an object another name, which links follow. Errors: Invalid, Conflict (the name is taken).
func rename(tx *state.Tx, o object, name string) error {
	if name == o.Base().Name {
		return nil
	}

	old := lookup.Path(tx, o)
	o.Base().Name = name
	if err := checkNameFree(tx, o); err != nil {
		return err
	}

	return moveLinks(tx, o.Base().OrgID, old, lookup.Path(tx, o))
}

// checkNameFree returns Conflict if another object of the same owner has the name of a new or renamed one.
func checkNameFree(tx *state.Tx, o object) error {
	base := o.Base()
	if len(state.RowKeys(tx, o.Table(), model.ObjectNamed(base.OwnerID, base.Name))) == 0 {
		return nil
	}

	t, _ := model.TypeNamed(o.Table())
	return model.NameTaken(t.Title, base.Name)
}

// linkedKeys returns the keys to which links of an organization lead below some paths.
func linkedKeys(r state.Reader, orgID string, paths ...string) []string {
	var keys []string
	for _, l := range state.List[model.SettingRow](r, model.LinksOf(orgID)) {
		if !slices.ContainsFunc(paths, func(p string) bool { return strings.HasPrefix(l.Link, p+"/") }) {
			continue
		}

		if t, err := model.ParseLink(l.Link); err == nil {
			keys = append(keys, t.Key)
		}
	}

	slices.Sort(keys)
	return slices.Compact(keys)
}

// propertyKeys returns the keys of settings that take their value from machine properties that differ between was and
// is.
func propertyKeys(r state.Reader, orgID string, was, is []model.Property) []string {
	var keys []string
	for _, s := range state.List[model.SettingRow](r, model.PropertiesOf(orgID)) {
		named := func(p model.Property) bool { return p.Key == s.Property }
		from := slices.IndexFunc(was, named)
		to := slices.IndexFunc(is, named)
		if (from < 0 && to < 0) || (from >= 0 && to >= 0 && was[from].Value == is[to].Value) {
			continue
		}

		keys = append(keys, s.Name)
	}

	slices.Sort(keys)
	return slices.Compact(keys)
}

// WithProperties runs write, which changes the properties of a host's machine, and runs the handlers of settings that
// take their value from them.
func WithProperties(tx *state.Tx, h *model.HostRow, was, is []model.Property, write func() error) error {
	keys := propertyKeys(tx, h.OrgID, was, is)
	if len(keys) == 0 {
		return write()
	}

	return withChanges(tx, model.DeferredPlan{
		OrgID:     h.OrgID,
		Kind:      model.DeferredSettings,
		Owner:     lookup.OwnerOf(h),
		Keys:      keys,
		ByMachine: true,
	}, write)
}

// moveJobInputs rewrites the inputs of jobs that contain a path that changes.
func moveJobInputs(tx *state.Tx, orgID, was, is string) error {
	return replaceJobInputs(tx, orgID, func(input string) string {
		if !strings.HasPrefix(input+"/", was+"/") {
			return input
		}

		return is + strings.TrimPrefix(input, was)
	})
}

// moveEnvironmentJobs rewrites the arguments and canaries of jobs that name a renamed environment.
func moveEnvironmentJobs(tx *state.Tx, orgID, was, is string) error {
	for _, j := range lookup.All[model.JobRow](tx, orgID) {
		a, err := model.Decode[model.HostAction](model.ToJSON(j.Document.Arguments))
		inArguments := err == nil && a.Environment == was
		host, inCanary := strings.CutPrefix(j.Document.Canary, was+"/")
		if !inArguments && !inCanary {
			continue
		}

		j, _ = state.Edit[model.JobRow](tx, j.ID)
		if inArguments {
			j.Document.Arguments["environment"] = model.ToJSON(is)
		}

		if inCanary {
			j.Document.Canary = is + "/" + host
		}

		j.Version++
		if err := state.Put(tx, j); err != nil {
			return err
		}
	}

	return nil
}

// moveApplicationJobs rewrites the inputs and arguments of jobs that name a renamed application.
func moveApplicationJobs(tx *state.Tx, orgID, was, is string) error {
	for _, j := range lookup.All[model.JobRow](tx, orgID) {
		a, err := model.Decode[model.HostAction](model.ToJSON(j.Document.Arguments))
		origin, _ := ParseResource(a.Resource)
		if err != nil || (a.Application != was && origin.Application != was) {
			continue
		}

		j, _ = state.Edit[model.JobRow](tx, j.ID)
		if a.Application == was {
			j.Document.Arguments["application"] = model.ToJSON(is)
		} else {
			origin.Application = is
			j.Document.Arguments["resource"] = model.ToJSON(origin.ID())
		}

		j.Version++
		if err := state.Put(tx, j); err != nil {
			return err
		}
	}

	return replaceJobInputs(tx, orgID, func(input string) string {
		t, err := model.ParseJobInput(input)
		if err != nil || t.Application != was {
			return input
		}

		t.Application = is
		return t.String()
	})
}

// replaceJobInputs replaces the input of each job by the result of convert.
func replaceJobInputs(tx *state.Tx, orgID string, convert func(input string) string) error {
	for _, id := range state.Keys[model.JobRow](tx, model.ObjectsOf(orgID)) {
		j, ok := state.Get[model.JobRow](tx, id)
		if !ok {
			continue
		}

		input := strings.Trim(j.Document.Input, "/")
		to := convert(input)
		if to == input {
			continue
		}

		j, _ = state.Edit[model.JobRow](tx, id)
		j.Document.Input = to
		j.Version++
		if err := state.Put(tx, j); err != nil {
			return err
		}
	}

	return nil
}
