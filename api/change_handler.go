package api

import (
	"cmp"
	"strconv"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// withNumber returns a handler that calls f with the change number in the path, or returns NotFound if that is not a
// number.
func withNumber[R state.Reader](
	f func(c *call, r R, at scope, num int) (any, error),
) func(c *call, r R, at scope) (any, error) {
	return func(c *call, r R, at scope) (any, error) {
		num, err := strconv.Atoi(c.params["num"])
		if err != nil {
			return nil, model.Errorf(model.NotFound, "there is no change %q: changes have numbers", c.params["num"])
		}

		return f(c, r, at, num)
	}
}

// changeEndpoints returns the endpoints for a host's changes.
func changeEndpoints() map[string]endpoint {
	return map[string]endpoint{
		"rollouts.pending.list": reading(model.PermView, noSecrets, listPendingRollouts),
		"host.changes.list":     reading(model.PermView, noSecrets, listChanges),
		"host.changes.show":     reading(model.PermView, noSecrets, withNumber(showChange)),
		"host.changes.delete": acting(model.PermOperate, noSecrets,
			withNumber(func(_ *call, tx *state.Tx, at scope, num int) (any, error) {
				return nil, delivery.DeleteChange(tx, at.org.ID, at.host.ID, num)
			})),
		"host.changes.clear": acting(model.PermOperate, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			return nil, delivery.DeleteChanges(tx, at.org.ID, at.host.ID, c.flag("processed_only", true))
		}),
		"host.changes.cancel": acting(model.PermOperate, noSecrets,
			withNumber(func(c *call, tx *state.Tx, at scope, num int) (any, error) {
				change, err := delivery.CancelChange(tx, at.org.ID, at.host.ID, num)
				return queuedChangeResponse(c, tx, at, change, err)
			})),
		"host.changes.retry": acting(model.PermOperate, noSecrets,
			withNumber(func(c *call, tx *state.Tx, at scope, num int) (any, error) {
				change, err := delivery.RetryChange(tx, at.org.ID, at.host.ID, num, c.flag("skip_interrupted", false))
				return queuedChangeResponse(c, tx, at, change, err)
			})),
	}
}

func listPendingRollouts(_ *call, r state.Reader, at scope) (any, error) {
	pending, err := document.PendingRollouts(r, at.org.ID)

	// The number of finished hosts may include hosts that are hidden from the caller.
	if !at.permissions.Has(model.PermAdmin) {
		for i := range pending {
			pending[i].Done = 0
		}
	}

	return list(pending), err
}

func listChanges(c *call, r state.Reader, at scope) (any, error) {
	filter, err := parseChangeFilter(c)
	if err != nil {
		return nil, err
	}

	changes, err := delivery.Changes(r, at.org.ID, at.host.ID, filter, c.sees(r, at))
	if err != nil {
		return nil, err
	}

	for i := range changes {
		changes[i] = at.withCause(changes[i])
	}

	return spec.ChangeList{List: list(changes), ToCome: document.UpcomingChanges(r, at.org.ID, at.host.ID)}, nil
}

// showChange returns one change of a host. With diff=true it adds the diffs of the files that the change wrote. Stored
// files are not masked, so that requires permission to see secrets and the same role in the whole organization.
func showChange(c *call, r state.Reader, at scope, num int) (any, error) {
	change, err := delivery.GetChange(r, at.org.ID, at.host.ID, num, c.sees(r, at))
	row, exists := state.Get[model.Change](r, change.UUID)
	if exists && c.flag("diff", false) && at.permissions.Has(model.PermSecrets) && at.grants.IsUniform() {
		state.Admit(r, at.org.ID)
		for task, diff := range plan.WrittenDiffs(r, row) {
			change.Tasks[task].Diff = diff
		}
	}

	return at.withCause(change), err
}

// parseChangeFilter reads the query of a list of changes.
func parseChangeFilter(c *call) (f delivery.ChangeFilter, err error) {
	f.Processed = c.flag("show_processed", false)
	for name, value := range map[string]*int{"from": &f.From, "last": &f.Last} {
		if text := c.query.Get(name); text != "" {
			if *value, err = strconv.Atoi(text); err != nil || *value < 0 {
				return f, model.Errorf(model.Invalid, "%s is %.40q: it must be a whole number, 0 or more", name, text)
			}
		}
	}

	return f, nil
}

// withCause adds the request that caused a change, if the caller may see where it was done.
func (at scope) withCause(c model.ChangeView) model.ChangeView {
	if at.grants.At(c.From.EnvID, c.From.HostID).Has(model.PermView) {
		c.Cause = c.From.Message
		c.Request = c.From.Request
	}

	return c
}

// queuedChangeResponse returns the queued change, or that there was nothing to do.
func queuedChangeResponse(c *call, r state.Reader, at scope, change *model.Change, err error) (any, error) {
	if err != nil {
		return nil, err
	}

	if change == nil {
		return done{true}, nil
	}

	return delivery.GetChange(r, at.org.ID, at.host.ID, change.OrderNum, c.sees(r, at))
}

// complianceEndpoints returns the endpoints for a host's compliance errors, which is ComodIT's name for drift:
// resources on the machine that differ from their desired state.
func complianceEndpoints() map[string]endpoint {
	// show returns the endpoint for one drifted resource, whose name is in the path parameter param. If typ is empty, the
	// path also has the resource's type.
	show := func(typ, param string) endpoint {
		return reading(model.PermView, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			resourceType := cmp.Or(typ, c.params["type"])

			return agents.GetDrift(r, at.org.ID, at.host.ID, c.params["app"],
				resourceType, c.params[param], c.sees(r, at))
		})
	}

	return map[string]endpoint{
		"host.compliance.list": reading(model.PermView, noSecrets, func(c *call, r state.Reader, at scope) (any, error) {
			drifts, err := agents.ListDrift(r, at.org.ID, at.host.ID, c.sees(r, at))
			return list(drifts), err
		}),
		"host.compliance.services.show": show("services", "svc"),
		"host.compliance.files.show":    show("files", "file"),
		"host.compliance.packages.show": show("packages", "pkg"),
		"host.compliance.show":          show("", "id"),
		"host.compliance.delete": acting(model.PermOperate, noSecrets, func(c *call, tx *state.Tx, at scope) (any, error) {
			return nil, agents.DeleteDrift(tx, at.org.ID, at.host.ID,
				c.params["app"], c.params["type"], c.params["id"])
		}),
		"host.compliance.clear": acting(model.PermOperate, noSecrets, func(_ *call, tx *state.Tx, at scope) (any, error) {
			return nil, agents.DeleteAllDrift(tx, at.org.ID, at.host.ID)
		}),
	}
}
