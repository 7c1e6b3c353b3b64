package agent

import (
	"context"
	"errors"
	"fmt"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/upgrade"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/sleep"
)

// ErrUpgrade ends Run when a new binary is staged. The caller must close the agent and its state, and then call
// Options.Binary.Switch. If Switch returns, the upgrade has failed, and the caller opens the agent again, which reports
// that.
var ErrUpgrade = errors.New("a new binary of the agent is staged")

// neededBinary returns the digest of the binary that must be requested for a step, or "".
func (a *Agent) neededBinary(s step) string {
	if s.Verb != wire.VerbUpgrade || a.binary == nil {
		return ""
	}

	u, err := wire.ParseUpgrade(s.Args)
	if err != nil || a.binary.Has(u.Digest) {
		return ""
	}

	return u.Digest
}

// upgrade runs a step that replaces the agent's binary. The step spans several processes:
//
//   - The old binary stages the new one and returns ErrUpgrade.
//   - The new binary runs on trial as a child process, and waits here until it is stopped.
//   - Whichever binary runs afterward finds the step begun. It succeeds if it has the requested digest.
//
// A failure of the step goes into r. A returned error means that the step has no outcome yet and this process must
// stop.
func (ex *execution) upgrade(ctx context.Context, s step, begun bool, r *wire.StepResult) error {
	a := ex.a
	u, err := wire.ParseUpgrade(s.Args)
	switch {
	case err != nil: // reported below
	case a.binary == nil:
		err = errors.New("this agent has no binary of its own")
	case upgrade.OnTrial():
		<-ctx.Done()
		return errStopping
	case a.binary.Has(u.Digest):
		// Like any other service, the new agent must stay up before the rollout moves on.
		if begun && !sleep.For(ctx, health.MinUptime) {
			return errStopping
		}

		r.Changed = begun
		return nil
	case begun: // the old binary is running again, so the new one has failed
		err = a.binary.Abandon()
	default:
		if err := ex.begin(ctx, s, nil); err != nil {
			return err
		}

		if err = a.stageBinary(u); err == nil {
			return ErrUpgrade
		}
	}

	fail(r, fmt.Errorf("the agent stays at version %s instead of %s: %w", a.version, u.Version, err))
	return nil //nolint:nilerr // the failure is the step's result
}

func (a *Agent) stageBinary(u wire.Upgrade) error {
	data, err := a.contents.get(u.Digest) // verifies the digest
	if err != nil {
		return err
	}

	return a.binary.Stage(data, u.Trial)
}

// AwaitTrial returns true once the agent has shown that it could be upgraded again: it has read the order that the
// orchestrator repeats for each new connection, and the response to a request for contents. A login alone proves
// neither, because it is not encrypted. AwaitTrial returns false if ctx ends first.
func (a *Agent) AwaitTrial(ctx context.Context) bool {
	for range sleep.Every(ctx, reachRepeat) {
		if a.hasReadOrder.Load() && a.pingOrchestrator(ctx, reachTimeout) == nil {
			return true
		}
	}

	return false
}
