package orchestrate

import (
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// InUseError refuses to delete an object that hosts use. Its text contains only their number: name the hosts that the
// reader may see.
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
	for _, id := range hostIDs {
		if h, ok := state.Get[model.HostRow](r, id); ok {
			e.Hosts = append(e.Hosts, h)
		}
	}

	e.Hosts = lookup.SortedByName(e.Hosts, func(h *model.HostRow) string { return lookup.HostPath(r, h) })
	return e
}
