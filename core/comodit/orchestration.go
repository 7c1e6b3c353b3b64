package comodit

import (
	"slices"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// defaultHandler is the name of the handler that shows the triggers which were added on Muster's routes.
const defaultHandler = "on"

// maxHandlerKeys limits the triggers in all handlers of an orchestration, which Handlers compares with one another.
const maxHandlerKeys = 1000

// Orchestration returns a workflow with steps as an orchestration. It embeds the documents of the host groups, in which
// show decides how secret settings appear, and isVisible, if not nil, which hosts are listed.
func Orchestration(
	r state.Reader, w *model.WorkflowRow, show lookup.Show, isVisible func(*model.HostRow) bool,
) spec.Orchestration {
	doc := spec.Orchestration{
		UUID:         w.ID,
		Version:      w.Version,
		Name:         w.ComoditName(),
		Description:  w.Description,
		Organization: lookup.OrganizationName(r, w.OrgID),
		Operations:   document.Operations(r, w),
		Hostgroups:   []spec.OrderedHostgroup{},
		Selector:     w.Selector,
		Waves:        w.Waves,
	}

	for i, id := range w.Hostgroups {
		if group, ok := state.Get[model.HostgroupRow](r, id); ok {
			doc.Hostgroups = append(doc.Hostgroups, spec.OrderedHostgroup{
				Position:  i,
				Hostgroup: document.Hostgroup(r, group, show, isVisible),
			})
		}
	}

	return doc
}

// PutOrchestration stores an orchestration as the next version of a workflow with steps, which may come from
// workflow.New. It keeps the triggers and the schedule. It can return an Invalid or Conflict error.
func PutOrchestration(tx *state.Tx, old *model.WorkflowRow, doc spec.Orchestration) (*model.WorkflowRow, error) {
	w, err := Orchestrations.nextVersion(tx, old, doc.Name)
	if err != nil {
		return nil, err
	}

	err = workflow.Define(tx, w, model.Workflow{
		Name:        w.Name,
		Description: doc.Description,
		Hosts:       doc.Selector,
		Hostgroups:  hostgroupNames(doc.Hostgroups),
		Waves:       doc.Waves,
	})
	if err != nil {
		return nil, err
	}

	// A step would turn the arguments of a command into a shell command.
	operations := inOrder(doc.Operations, func(op model.Operation) int { return op.Position })
	if err := workflow.SetOperations(tx, w, operations); err != nil {
		return nil, err
	}

	w.Triggers = old.Triggers
	return w, workflow.Put(tx, w)
}

// Handlers returns the triggers of a workflow as the handlers of its orchestration. A trigger stays in the handler in
// which it was submitted.
func Handlers(w *model.WorkflowRow) []spec.OrchestrationHandler {
	handlers := stored[[]spec.OrchestrationHandler](w.Comodit)
	added := slices.Clone(w.Triggers)
	isRemoved := func(key string) bool { return !slices.Contains(w.Triggers, key) }
	for i, handler := range handlers {
		added = slices.DeleteFunc(added, func(key string) bool { return slices.Contains(handler.Triggers, key) })
		handlers[i].Triggers = slices.DeleteFunc(handler.Triggers, isRemoved)
	}

	isDefault := func(handler spec.OrchestrationHandler) bool { return handler.Name == defaultHandler }
	if i := slices.IndexFunc(handlers, isDefault); i >= 0 {
		handlers[i].Triggers = append(handlers[i].Triggers, added...)
	} else if len(added) > 0 {
		handlers = append(handlers, spec.OrchestrationHandler{UUID: w.ID, Version: 1, Name: defaultHandler, Triggers: added})
	}

	return handlers
}

// PutHandlers replaces the triggers of a workflow by those in handlers. It can return an Invalid error.
func PutHandlers(
	tx *state.Tx, old *model.WorkflowRow, handlers []spec.OrchestrationHandler,
) (*model.WorkflowRow, error) {
	var keys []string
	for _, handler := range handlers {
		if err := model.CheckName("handler", handler.Name); err != nil {
			return nil, err
		}

		keys = append(keys, handler.Triggers...)
	}

	w := new(*old)
	w.Triggers = model.Union(keys)
	if slices.Contains(keys, "") || len(keys) > maxHandlerKeys {
		return nil, model.Errorf(model.Invalid,
			"triggers contains an empty string or too many keys: specify up to %d setting keys in all", maxHandlerKeys)
	}

	w.Version++
	w.Comodit = model.ToJSON(handlers)
	return w, workflow.Put(tx, w)
}
