package orchestrate

import (
	"errors"

	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// ErrSuspended is the error of an enrollment that has to wait until the organization is resumed.
var ErrSuspended = errors.New("the organization is suspended")

// Suspend suspends an organization, or replaces the reason of its suspension. It can fail with an Invalid error.
func Suspend(tx *state.Tx, org *model.OrganizationRow, reason string) (model.Suspension, error) {
	o := *org
	s := model.Suspension{Reason: reason, Since: tx.Now()}
	if err := s.Validate(); err != nil {
		return s, err
	}

	if o.Suspended != nil {
		s.Since = o.Suspended.Since
	}

	o.Suspended = &s
	o.Version++
	if err := state.Put(tx, &o); err != nil {
		return s, err
	}

	return s, notify.Log(tx, model.NotificationLogOf(o.ID), "", "", "the organization was suspended: "+reason)
}

// Resume ends the suspension of an organization. It returns a Conflict error if it is not suspended.
func Resume(tx *state.Tx, org *model.OrganizationRow) error {
	if org.Suspended == nil {
		return model.Errorf(model.Conflict, "organization %q is not suspended", org.Name)
	}

	o := *org
	o.Suspended = nil
	o.Resumed = tx.Now()
	o.Version++
	if err := state.Put(tx, &o); err != nil {
		return err
	}

	return notify.Log(tx, model.NotificationLogOf(o.ID), "", "", "the organization was resumed")
}
