package dispatch

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/muster-hq/muster/dispatch/wire"
)

// dropLifetime is how long an unreadable message counts against an agent that sends nothing else. Agents repeat a
// result or an alert more often than that.
const dropLifetime = 3 * time.Minute

// noteReply remembers whether the leader could read an agent's latest message, and returns err, the outcome of handling
// that message.
func (d *Dispatcher) noteReply(from sender, err error) error {
	unreadable := []error{wire.ErrMalformed, wire.ErrVersion, wire.ErrKind, wire.ErrSealed, wire.ErrSignature}
	isUnreadable := slices.ContainsFunc(unreadable, func(cause error) bool { return errors.Is(err, cause) })
	if err == nil {
		d.lastDrops.Delete(from.id)
	} else if isUnreadable && from.organization != "" { // an unknown agent must not take up memory
		d.lastDrops.Store(from.id, time.Now())
	}

	return err
}

// dropProblem returns the problem to show if either side drops the other's messages, or "". Heartbeats are not
// encrypted, so they still arrive then. The text leaves the details to the logs, because each variation is committed.
func (d *Dispatcher) dropProblem(beat wire.Presence) string {
	const text = "%s; the agent has version %s, and the cluster has version %s: " +
		"run muster-agent doctor on the machine, and install the cluster's version there if they differ"
	if beat.Dropping {
		return fmt.Sprintf(text, "it can't read the cluster's messages", beat.Version, d.cfg.Version)
	}

	if last, ok := d.lastDrops.Load(beat.Agent); ok && time.Since(last.(time.Time)) < dropLifetime {
		return fmt.Sprintf(text, "the cluster can't read its messages", beat.Version, d.cfg.Version)
	}

	return ""
}
