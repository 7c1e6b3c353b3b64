package agents

import (
	"fmt"
	"time"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// rebootDeadline returns the time by which an offline agent must be back from the reboot in its order, and the timeout
// that this is based on. Both are zero if the order has no reboot or is done, or if the agent is online.
func rebootDeadline(r state.Reader, o *model.Order) (deadline time.Time, timeout time.Duration) {
	p, known := state.Get[model.Presence](r, o.AgentID)
	if !known || p.Up || o.Done {
		return deadline, 0
	}

	if c, ok := state.Get[model.Change](r, o.ChangeID); ok {
		timeout = lookup.RebootTimeout(r, c)
	}

	switch {
	case timeout == 0:
		return deadline, 0
	case p.Since.After(o.Issued):
		return p.Since.Add(timeout), timeout
	}

	return o.Issued.Add(timeout), timeout
}

// RebootOverdue reports whether an order reboots a machine that has stayed down for too long.
func RebootOverdue(r state.Reader, o *model.Order) bool {
	deadline, timeout := rebootDeadline(r, o)
	return timeout > 0 && r.Now().After(deadline)
}

// ExpireReboot closes an order if RebootOverdue is true. If the machine returns later, its result still replaces the
// error.
func ExpireReboot(tx *state.Tx, id string) error {
	o, ok := state.Edit[model.Order](tx, id)
	if !ok || !RebootOverdue(tx, o) {
		return nil
	}

	_, timeout := rebootDeadline(tx, o)
	return CloseOrder(tx, o, model.OutcomeExpired,
		fmt.Sprintf("expired: the machine was not back from its reboot within %s: look at its console", timeout))
}

// AwaitsRestart reports whether a host's agent has run before, but has not restarted and reconnected after the
// specified time.
func AwaitsRestart(r state.Reader, hostID string, since time.Time) bool {
	p, ok := lookup.PresenceOf(r, hostID)
	return ok && !p.Started.IsZero() && !(p.Up && p.Restarted.After(since))
}
