package orchestrate

import (
	"context"
	"fmt"
	"slices"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/usage"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

const (
	// maxHostsAtOnce is the most hosts that an organization or environment may have to be deleted in one transaction.
	maxHostsAtOnce = 200
	// One commit of a background deletion visits up to firstRows rows and ranges. That limit is halved whenever a commit
	// is too large, until it reaches minRows.
	firstRows = 400
	minRows   = 16
)

// DeletesInBackground reports whether an environment, or the organization if envID is "", has too many hosts to be
// deleted in one transaction.
func DeletesInBackground(r state.Reader, orgID, envID string) bool {
	rng := model.ObjectsOf(envID)
	if envID == "" {
		rng = model.HostsOfOrganization(orgID)
	}

	return len(state.Keys[model.HostRow](r, rng)) > maxHostsAtOnce
}

// checkEnvironmentHasNoMachines returns an InUseError if any host in an environment has a machine. Its reads make the
// transaction conflict with one that creates a machine.
func checkEnvironmentHasNoMachines(tx *state.Tx, e *model.EnvironmentRow) error {
	with := machinesIn(tx, e)
	return errInUse(tx, with, "environment %q has %s with a machine: destroy or forget the machines first",
		e.Name, model.Quantity(len(with), "host"))
}

// CheckOrganizationHasNoMachines returns an InUseError if any host in an organization has a machine, and Conflict if
// machines are still being destroyed. Its reads make the transaction conflict with one that creates a machine.
func CheckOrganizationHasNoMachines(tx *state.Tx, o *model.OrganizationRow) error {
	with := state.Keys[model.MachineRow](tx, model.MachinesOf(o.ID)) // machines have the keys of their hosts
	err := errInUse(tx, with, "organization %q has %s with a machine: destroy or forget the machines first, "+
		"or pass --keep-machines to leave them running without Muster", o.Name, model.Quantity(len(with), "host"))
	if err != nil {
		return err
	}

	if n := len(state.Keys[model.MachineWork](tx, model.MachineWorkOf(o.ID))); n > 0 {
		return model.Errorf(model.Conflict, "organization %q still has %s to destroy: see muster machine list",
			o.Name, model.Quantity(n, "machine"))
	}

	return nil
}

// machinesIn returns the ids of an environment's hosts that have a machine. A commit lists everything that its
// transaction read, so for many hosts it reads two ranges instead of one row per host.
func machinesIn(tx *state.Tx, e *model.EnvironmentRow) []string {
	hosts := state.Keys[model.HostRow](tx, model.ObjectsOf(e.ID))
	if len(hosts) <= maxHostsAtOnce {
		return slices.DeleteFunc(hosts, func(id string) bool {
			_, ok := state.Get[model.MachineRow](tx, id)
			return !ok
		})
	}

	slices.Sort(hosts)
	return slices.DeleteFunc(state.Keys[model.MachineRow](tx, model.MachinesOf(e.OrgID)), func(id string) bool {
		_, in := slices.BinarySearch(hosts, id)
		return !in
	})
}

// closeOrganization records what must outlive an organization, such as its last usage, and returns the organization.
func closeOrganization(tx *state.Tx, orgID string) (*model.OrganizationRow, error) {
	o, err := lookup.OrganizationByID(tx, orgID)
	if err != nil {
		return nil, err
	}

	if err := rememberSuspension(tx, o); err != nil {
		return nil, err
	}

	return o, usage.Close(tx, o)
}

// MarkOrganizationDeleted starts deleting a large organization in the background. The organization disappears and its
// name becomes available as soon as the transaction commits. It returns the same errors as DeleteOrganization.
func MarkOrganizationDeleted(tx *state.Tx, orgID string) error {
	if _, err := closeOrganization(tx, orgID); err != nil {
		return err
	}

	o, _ := state.Edit[model.OrganizationRow](tx, orgID)
	o.Deleting = deletionMark(tx)
	return state.Put(tx, o)
}

// MarkEnvironmentDeleted starts deleting a large environment in the background. It returns the same errors as
// DeleteEnvironment.
func MarkEnvironmentDeleted(tx *state.Tx, orgID, envID string) error {
	e, err := lookup.EnvironmentByID(tx, orgID, envID)
	if err != nil {
		return err
	}

	if err := checkEnvironmentHasNoMachines(tx, e); err != nil {
		return err
	}

	e, _ = state.Edit[model.EnvironmentRow](tx, envID)
	e.Deleting = deletionMark(tx)
	return state.Put(tx, e)
}

func deletionMark(tx *state.Tx) *model.Deletion {
	return &model.Deletion{By: tx.Actor(), Since: tx.Now()}
}

// DeletionPending reports whether a Deleter has anything to do. Use it with a watched view.
func DeletionPending(r state.Reader) bool {
	return len(state.Keys[model.OrganizationRow](r, model.AllDeleting))+
		len(state.Keys[model.EnvironmentRow](r, model.AllDeleting)) > 0
}

// IsDeleted reports whether the deletion of an organization or environment is complete.
func IsDeleted(r state.Reader, id string) bool {
	_, org := state.Get[model.OrganizationRow](r, id)
	_, env := state.Get[model.EnvironmentRow](r, id)
	return !org && !env
}

// Deleter deletes organizations and environments that are marked as deleted, in small commits. A new leader continues
// from the rows that are left. It is not safe for concurrent use.
type Deleter struct {
	store delivery.Store
	most  int // rows and ranges that the next commit may visit
}

// NewDeleter returns a Deleter for one term of leadership.
func NewDeleter(s delivery.Store) *Deleter { return &Deleter{store: s, most: firstRows} }

// Step continues the deletion of organizations and environments that are too large to delete in one commit, and were
// therefore only marked as deleted. It makes one commit for each. It reports whether it found any, in which case it
// should be called again. The audit records name the user who asked for the deletion. It returns an error only if the
// store fails.
func (d *Deleter) Step(ctx context.Context) (more bool, err error) {
	view, err := d.store.View(ctx)
	if err != nil {
		return false, err
	}

	part := func(id string, drop func(*state.Tx, *deletion)) error {
		return view.Guard().Isolate("delete", id, func() error {
			more = true
			return d.part(ctx, drop)
		})
	}

	for _, id := range state.Keys[model.OrganizationRow](view, model.AllDeleting) {
		err := part(id, func(tx *state.Tx, del *deletion) {
			if o, ok := state.Get[model.OrganizationRow](tx, id); ok && o.Deleting != nil {
				// Each call deletes a limited number of dependent rows. The organization's own row goes last.
				tx.SetActor(o.Deleting.By)
				del.row(o.Table(), id)
			}
		})
		if err != nil {
			return true, fmt.Errorf("delete organization %s: %w", id, err)
		}
	}

	for _, id := range state.Keys[model.EnvironmentRow](view, model.AllDeleting) {
		err := part(id, func(tx *state.Tx, del *deletion) {
			if e, ok := state.Get[model.EnvironmentRow](tx, id); ok && e.Deleting != nil {
				tx.SetActor(e.Deleting.By)
				del.row(e.Table(), id)
			}
		})
		if err != nil {
			return true, fmt.Errorf("delete environment %s: %w", id, err)
		}
	}

	return more, nil
}

// part commits one bounded part of a deletion. If the commit is too large, part lowers the bound for the next step
// instead of failing.
func (d *Deleter) part(ctx context.Context, drop func(tx *state.Tx, rows *deletion)) error {
	err := d.store.Update(ctx, func(tx *state.Tx) error {
		rows := newDeletion(tx, d.most)
		drop(tx, rows)
		return rows.err
	})
	if model.CodeOf(err) == model.TooLarge && d.most > minRows {
		d.most /= 2
		return nil
	}

	return err
}

// Work runs Step until ctx ends or the store fails. wait must block until there may be something to delete.
func (d *Deleter) Work(ctx context.Context, wait func(ctx context.Context) error) error {
	return limits.WorkLoop(ctx, d.Step, wait)
}
