package agent

import (
	"context"
	"errors"
	"time"

	"github.com/muster-hq/muster/agent/journal"
	"github.com/muster-hq/muster/internal/sleep"
)

// Delays between attempts to write to a full disk.
const (
	writeRetryMin = time.Second
	writeRetryMax = 30 * time.Second
)

// retryWrite calls write until it succeeds, with backoff, because the agent must not act on anything that is not on
// disk. It returns errStopping if ctx ends or the journal is closed, and returns immediately if the journal is broken.
// In a standalone run, it makes only one attempt.
func (a *Agent) retryWrite(ctx context.Context, write func() error) error {
	if a.local {
		return write()
	}

	for wait := writeRetryMin; ; wait = min(2*wait, writeRetryMax) {
		err := a.problems.record(writeProgress, write())
		if err == nil || errors.Is(err, journal.ErrBroken) {
			return err
		}

		if errors.Is(err, journal.ErrClosed) {
			return errStopping
		}

		a.log.Error("cannot write to the state directory; retrying", "error", err, "retryIn", wait)
		if !sleep.For(ctx, wait) {
			return errStopping
		}
	}
}
