package orchestrate

import (
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// InUseError is returned for an attempt to delete an object that hosts still use. Its message contains only the number
// of hosts, so that the caller can add the names of the hosts that the user may see.
type InUseError struct {
	Refused *model.Error
	Hosts   []*model.HostRow // by environment and name
}

// Error returns the text without the names of hosts.
func (e *InUseError) Error() string { return e.Refused.Error() }

// Unwrap returns the error with its code, Conflict.
func (e *InUseError) Unwrap() error { return e.Refused }

// errInUse returns an InUseError for the hosts, or nil if there are none.
func errInUse(r state.Reader, hostIDs []string, format string, args ...any) error {
	if len(hostIDs) == 0 {
		return nil
	}

	e := &InUseError{Refused: model.Errorf(model.Conflict, format, args...)}
	e.Hosts = state.GetAll[model.HostRow](r, hostIDs)
	e.Hosts = lookup.SortedByName(e.Hosts, func(h *model.HostRow) string { return lookup.HostPath(r, h) })
	return e
}
