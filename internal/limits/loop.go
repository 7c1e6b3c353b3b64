package limits

import (
	"context"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
)

// The pause between two steps is a multiple of the last step's duration.
const (
	pauseFactor  = 2
	maxStepPause = 50 * time.Millisecond
)

// repeatedIdlePause keeps WorkLoop from spinning on work that is pending, but that step has postponed.
const repeatedIdlePause = 100 * time.Millisecond

// WorkLoop calls step repeatedly until ctx ends, which is not an error, or step fails. While step reports more work, it
// pauses briefly between calls so that other commits get through. Otherwise it blocks in wait.
func WorkLoop(
	ctx context.Context,
	step func(ctx context.Context) (more bool, err error),
	wait func(ctx context.Context) error,
) error {
	wasIdle := false
	for {
		start := time.Now()
		more, err := step(ctx)
		if err != nil {
			return err
		}

		if wasIdle && !more {
			sleep.For(ctx, repeatedIdlePause)
		}

		wasIdle = !more
		if !more {
			if err := wait(ctx); err != nil {
				return nil //nolint:nilerr // ctx has ended
			}

			continue
		}

		if !sleep.For(ctx, min(pauseFactor*time.Since(start), maxStepPause)) {
			return nil
		}
	}
}
