package orchestrate

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// CreateOrchestration creates an orchestration. Errors: NotFound (the organization), Invalid (also if it names missing objects),
// Conflict (the name is taken).
func CreateOrchestration(tx *state.Tx, orgID string, doc model.Orchestration) (*model.OrchestrationRow, error) {
	if _, err := lookup.OrganizationByID(tx, orgID); err != nil {
		return nil, err
	}
	o := &model.OrchestrationRow{Object: model.NewObject(orgID, orgID, "")}
	return o, putOrchestration(tx, o, doc)
}

// putOrchestration validates a document and stores it in the row.
func putOrchestration(tx *state.Tx, o *model.OrchestrationRow, doc model.Orchestration) error {
	if doc.Name != o.Name {
		o.Name = doc.Name
		if err := checkNameFree(tx, o); err != nil {
			return err
		}
	}
	ops := slices.Clone(doc.Operations)
	slices.SortStableFunc(ops, func(a, b model.Operation) int { return cmp.Compare(a.Position, b.Position) })
	o.Operations, o.Hostgroups = nil, nil
	for i, op := range ops {
		row, err := operationRow(tx, o.OrgID, i, op)
		if err != nil {
			return err
		}
		o.Operations = append(o.Operations, row)
	}
	groups := slices.Clone(doc.Hostgroups)
	slices.SortStableFunc(groups, func(a, b model.OrderedHostgroup) int { return cmp.Compare(a.Position, b.Position) })
	for _, g := range groups {
		row, err := lookup.ByName[model.HostgroupRow](tx, o.OrgID, g.Hostgroup.Name)
		if err != nil {
			return model.Errorf(model.Invalid, "orderedHostGroup names %q, which does not exist: create the host group first", g.Hostgroup.Name)
		}
		if slices.Contains(o.Hostgroups, row.ID) {
			return model.Errorf(model.Invalid, "host group %q is given twice: keep one", row.Name)
		}
		o.Hostgroups = append(o.Hostgroups, row.ID)
	}
	o.Description = doc.Description
	return state.Put(tx, o)
}

// operationRow resolves the names in an operation. Error: Invalid.
func operationRow(r state.Reader, orgID string, i int, op model.Operation) (model.OperationRow, error) {
	none := model.OperationRow{}
	a, err := lookup.ByName[model.ApplicationRow](r, orgID, op.Application)
	if err != nil {
		return none, model.Errorf(model.Invalid, "operation %d names the application %q, which does not exist: create it first", i+1, op.Application)
	}
	handler := isSet(op.Handler)
	switch {
	case handler == (op.ServiceAction != nil):
		return none, model.Errorf(model.Invalid, "operation %d: give either handler or serviceAction", i+1)
	case handler && a.Document.Handler(*op.Handler) == nil:
		return none, model.Errorf(model.Invalid, "operation %d: application %q has no handler %q: correct the name", i+1, a.Name, *op.Handler)
	case !handler && !a.Document.MayHaveService(op.ServiceAction.Name):
		return none, model.Errorf(model.Invalid, "operation %d: application %q has no service %q: correct the name", i+1, a.Name, op.ServiceAction.Name)
	case !handler && op.ServiceAction.Action == "":
		return none, model.Errorf(model.Invalid, "operation %d: serviceAction has no action: give one, such as STOP", i+1)
	}
	if !handler {
		op.Handler = nil
	}
	return model.OperationRow{AppID: a.ID, Handler: op.Handler, ServiceAction: op.ServiceAction}, nil
}

// UpdateOrchestration changes an orchestration except its handlers, which have their own collection. Errors: NotFound, Invalid,
// Conflict (the name is taken).
func UpdateOrchestration(tx *state.Tx, orgID, id string, patch []byte) (*model.OrchestrationRow, error) {
	o, err := editOrchestration(tx, orgID, id)
	if err != nil {
		return nil, err
	}
	doc, err := model.Merge(document.Orchestration(tx, o, lookup.Show{}, nil), patch)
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

// DeleteOrchestration deletes an orchestration with its handlers. Error: NotFound.
func DeleteOrchestration(tx *state.Tx, orgID, id string) error {
	if _, err := editOrchestration(tx, orgID, id); err != nil {
		return err
	}
	state.Delete[model.OrchestrationRow](tx, id)
	return nil
}

// CloneOrchestration copies an orchestration with its handlers. Errors: NotFound, Invalid, Conflict.
func CloneOrchestration(tx *state.Tx, orgID, id, name string) (*model.OrchestrationRow, error) {
	o, err := editOrchestration(tx, orgID, id)
	if err != nil {
		return nil, err
	}
	o.ID, o.Version, o.Name = model.NewID(), 1, name
	if err := checkNameFree(tx, o); err != nil {
		return nil, err
	}
	for i := range o.Handlers {
		o.Handlers[i].UUID, o.Handlers[i].Version = model.NewID(), 1
	}
	return o, state.Put(tx, o)
}

// checkNotOrchestrated returns Conflict, with a list, if orchestrations name the object.
func checkNotOrchestrated(r state.Reader, id, kind, name string) error {
	using := lookup.SortedByName(state.List[model.OrchestrationRow](r, model.OrchestrationsNaming(id)), func(o *model.OrchestrationRow) string { return o.Name })
	if len(using) == 0 {
		return nil
	}
	e := model.Errorf(model.Conflict, "%s %q is named by %d orchestration(s): change them first", kind, name, len(using))
	for _, o := range using {
		e.Messages = append(e.Messages, o.Name)
	}
	return e
}

// PutOrchestrationHandler changes the handler of a name, or creates one if name is "". Errors: NotFound, Invalid, Conflict (the
// name is taken).
func PutOrchestrationHandler(tx *state.Tx, orgID, id, name string, patch []byte) (model.OrchestrationHandler, error) {
	none := model.OrchestrationHandler{}
	o, err := editOrchestration(tx, orgID, id)
	if err != nil {
		return none, err
	}
	at, was := len(o.Handlers), model.OrchestrationHandler{UUID: model.NewID()}
	if name != "" {
		if at, err = document.DescribeOrchestrationHandler(o, name); err != nil {
			return none, err
		}
		was = o.Handlers[at]
	}
	doc, err := model.Merge(was, patch)
	if err != nil {
		return none, err
	}
	doc.UUID, doc.Version = was.UUID, was.Version+1
	if doc.Triggers == nil {
		doc.Triggers = []string{}
	}
	if err := model.CheckName("handler", doc.Name); err != nil {
		return none, err
	}
	if slices.Contains(doc.Triggers, "") {
		return none, model.Errorf(model.Invalid, "triggers contains an empty text: name a setting key")
	}
	if _, err := document.DescribeOrchestrationHandler(o, doc.Name); err == nil && doc.Name != name {
		return none, model.NameTaken("handler", doc.Name)
	}
	if at == len(o.Handlers) {
		o.Handlers = append(o.Handlers, doc)
	} else {
		o.Handlers[at] = doc
	}
	o.Version++
	return doc, state.Put(tx, o)
}

// DeleteOrchestrationHandler deletes a handler. Error: NotFound.
func DeleteOrchestrationHandler(tx *state.Tx, orgID, id, name string) error {
	o, err := editOrchestration(tx, orgID, id)
	if err != nil {
		return err
	}
	i, err := document.DescribeOrchestrationHandler(o, name)
	if err != nil {
		return err
	}
	o.Handlers = slices.Delete(o.Handlers, i, i+1)
	o.Version++
	return state.Put(tx, o)
}
