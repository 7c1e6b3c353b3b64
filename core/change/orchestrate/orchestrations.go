package orchestrate

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateOrchestration creates an orchestration. It returns a NotFound error if the organization does not exist, an
// Invalid error if the document is invalid or names missing objects, and a Conflict error if the name is taken.
func CreateOrchestration(tx *state.Tx, orgID string, doc model.Orchestration) (*model.OrchestrationRow, error) {
	if _, err := lookup.OrganizationByID(tx, orgID); err != nil {
		return nil, err
	}

	o := &model.OrchestrationRow{Object: model.NewObject(orgID, orgID, "")}
	return o, putOrchestration(tx, o, doc)
}

// putOrchestration validates a document, resolves the applications and host groups that it names to ids, and stores the
// result in orch, which is the row of an orchestration (a list of operations that hosts run in turn). If the name
// changes, the jobs that run the orchestration are updated. It can fail with an Invalid error, or a Conflict error if
// the name is taken.
func putOrchestration(tx *state.Tx, orch *model.OrchestrationRow, doc model.Orchestration) error {
	if err := doc.Validate(); err != nil {
		return err
	}

	if doc.Name != orch.Name {
		old := orch.Name
		orch.Name = doc.Name
		if err := checkNameFree(tx, orch); err != nil {
			return err
		}

		if err := renameInJobs(tx, orch.OrgID, "orchestrations", old, orch.Name); err != nil {
			return err
		}
	}

	// The document replaces all operations.
	orch.Operations = nil
	for i, op := range doc.OrderedOperations() {
		row, err := operationRow(tx, orch.OrgID, i, op)
		if err != nil {
			return err
		}

		orch.Operations = append(orch.Operations, row)
	}

	var err error
	if orch.Hostgroups, err = hostgroupIDs(tx, orch.OrgID, "orderedHostGroup", doc.Hostgroups); err != nil {
		return err
	}

	orch.Description = doc.Description
	orch.Selector = doc.Selector
	orch.Waves = doc.Waves
	return state.Put(tx, orch)
}

// renameInJobs updates the jobs that run a renamed orchestration or pipeline. oldName is "" for a new object.
func renameInJobs(tx *state.Tx, orgID, resourceType, oldName, newName string) error {
	if oldName == "" {
		return nil
	}

	prefix := "organizations/" + lookup.OrganizationName(tx, orgID) + "/" + resourceType + "/"
	return replaceJobInputs(tx, orgID, func(input string) string {
		if input == prefix+oldName {
			return prefix + newName
		}

		return input
	})
}

// hostgroupIDs returns the ids of the named host groups, in the order of their positions. If one does not exist, it
// returns an Invalid error that names the document's field.
func hostgroupIDs(r state.Reader, orgID, field string, groups []model.OrderedHostgroup) (ids []string, err error) {
	for _, g := range slices.SortedStableFunc(slices.Values(groups), func(a, b model.OrderedHostgroup) int {
		return cmp.Compare(a.Position, b.Position)
	}) {
		row, err := lookup.ByName[model.HostgroupRow](r, orgID, g.Hostgroup.Name)
		if err != nil {
			return nil, model.Errorf(model.Invalid, "%s names %q, which does not exist: create the host group first",
				field, g.Hostgroup.Name)
		}

		ids = append(ids, row.ID)
	}

	return ids, nil
}

// operationRow converts a validated operation to its stored form, and checks that the application and the handler or
// service that it names exist. i is the operation's index, for error messages. It can fail with an Invalid error.
func operationRow(r state.Reader, orgID string, i int, op model.Operation) (model.OperationRow, error) {
	none := model.OperationRow{}

	// An action, such as a command or a reboot, names no application.
	if op.Action != "" {
		return model.OperationRow{OperationAction: op.OperationAction}, nil
	}

	app, err := lookup.ByName[model.ApplicationRow](r, orgID, op.Application)
	if err != nil {
		return none, model.Errorf(model.Invalid,
			"step %d names the application %q, which does not exist: create it first", i+1, op.Application)
	}

	runsHandler := isSet(op.Handler)
	switch {
	case runsHandler && app.Document.Handler(*op.Handler) == nil:
		return none, model.Errorf(model.Invalid, "step %d: application %q has no handler %q: correct the name",
			i+1, app.Name, *op.Handler)
	case !runsHandler && !app.Document.MayHaveService(op.ServiceAction.Name):
		return none, model.Errorf(model.Invalid, "step %d: application %q has no service %q: correct the name",
			i+1, app.Name, op.ServiceAction.Name)
	}

	// Store an empty handler name as nil.
	if !runsHandler {
		op.Handler = nil
	}

	return model.OperationRow{AppID: app.ID, Handler: op.Handler, ServiceAction: op.ServiceAction}, nil
}

// UpdateOrchestration changes an orchestration except its handlers, which have their own routes. It can fail with a
// NotFound or Invalid error, or a Conflict error if the name is taken.
func UpdateOrchestration(tx *state.Tx, orgID, id string, patch []byte) (*model.OrchestrationRow, error) {
	o, err := editOrchestration(tx, orgID, id)
	if err != nil {
		return nil, err
	}

	doc, err := model.Merge(document.Orchestration(tx, o, lookup.Show{}, nil), patch)
	if err != nil {
		return nil, err
	}

	return ReplaceOrchestration(tx, orgID, id, doc)
}

// ReplaceOrchestration is like UpdateOrchestration, but takes a whole document.
func ReplaceOrchestration(tx *state.Tx, orgID, id string, doc model.Orchestration) (*model.OrchestrationRow, error) {
	o, err := editOrchestration(tx, orgID, id)
	if err != nil {
		return nil, err
	}

	o.Version++
	return o, putOrchestration(tx, o, doc)
}

func editOrchestration(tx *state.Tx, orgID, id string) (*model.OrchestrationRow, error) {
	o, ok := state.Edit[model.OrchestrationRow](tx, id)
	if !ok || o.OrgID != orgID {
		return nil, model.Errorf(model.NotFound, "orchestration not found")
	}

	return o, nil
}

// DeleteOrchestration deletes an orchestration with its handlers. Runs that have already started continue. It can fail
// with a NotFound error, or a Conflict error if a pipeline names it.
func DeleteOrchestration(tx *state.Tx, orgID, id string) error {
	o, err := editOrchestration(tx, orgID, id)
	if err != nil {
		return err
	}

	if err := checkNotInPipeline(tx, id, "workflow", o.Name); err != nil {
		return err
	}

	state.Delete[model.OrchestrationRow](tx, id)
	return nil
}

// CloneOrchestration copies an orchestration with its handlers. It can fail with a NotFound, Invalid or Conflict error.
func CloneOrchestration(tx *state.Tx, orgID, id, name string) (*model.OrchestrationRow, error) {
	o, err := editOrchestration(tx, orgID, id)
	if err != nil {
		return nil, err
	}

	o.ID = model.NewID()
	o.Version = 1
	o.Name = name
	if err := checkNameFree(tx, o); err != nil {
		return nil, err
	}

	for i := range o.Handlers {
		o.Handlers[i].UUID = model.NewID()
		o.Handlers[i].Version = 1
	}

	return o, state.Put(tx, o)
}

// checkNotOrchestrated returns Conflict if orchestrations or pipelines refer to an object. The error lists them.
func checkNotOrchestrated(r state.Reader, id, kind, name string) error {
	using := lookup.SortedByName(state.List[model.OrchestrationRow](r, model.Naming(id)),
		func(o *model.OrchestrationRow) string { return o.Name })
	if len(using) == 0 {
		return checkNotInPipeline(r, id, kind, name)
	}

	e := model.Errorf(model.Conflict, "%s %q is used by %s: change them first",
		kind, name, model.Quantity(len(using), "workflow"))
	for _, o := range using {
		e.Messages = append(e.Messages, o.Name)
	}

	return e
}

// PutOrchestrationHandler applies a JSON patch to the named handler of an orchestration, or creates a handler from the
// patch if name is "". A handler lists the setting keys whose change starts the orchestration. It returns the stored
// handler. It can fail with a NotFound or Invalid error, or a Conflict error if the name is taken.
func PutOrchestrationHandler(tx *state.Tx, orgID, id, name string, patch []byte) (model.OrchestrationHandler, error) {
	none := model.OrchestrationHandler{}
	orch, err := editOrchestration(tx, orgID, id)
	if err != nil {
		return none, err
	}

	index := len(orch.Handlers) // a new handler is appended
	old := model.OrchestrationHandler{UUID: model.NewID()}
	if name != "" {
		if index, err = document.OrchestrationHandlerIndex(orch, name); err != nil {
			return none, err
		}

		old = orch.Handlers[index]
	}

	doc, err := model.Merge(old, patch)
	if err != nil {
		return none, err
	}

	doc.UUID = old.UUID
	doc.Version = old.Version + 1
	if doc.Triggers == nil {
		doc.Triggers = []string{}
	}

	if err := model.CheckName("handler", doc.Name); err != nil {
		return none, err
	}

	if slices.Contains(doc.Triggers, "") {
		return none, model.Errorf(model.Invalid, "triggers contains an empty string: specify a setting key")
	}

	if _, err := document.OrchestrationHandlerIndex(orch, doc.Name); err == nil && doc.Name != name {
		return none, model.NameTaken("handler", doc.Name)
	}

	if index == len(orch.Handlers) {
		orch.Handlers = append(orch.Handlers, doc)
	} else {
		orch.Handlers[index] = doc
	}

	orch.Version++
	return doc, state.Put(tx, orch)
}

// DeleteOrchestrationHandler deletes a handler. It can fail with a NotFound error.
func DeleteOrchestrationHandler(tx *state.Tx, orgID, id, name string) error {
	o, err := editOrchestration(tx, orgID, id)
	if err != nil {
		return err
	}

	i, err := document.OrchestrationHandlerIndex(o, name)
	if err != nil {
		return err
	}

	o.Handlers = slices.Delete(o.Handlers, i, i+1)
	o.Version++
	return state.Put(tx, o)
}
