package health

import (
	"context"
	"time"

	"github.com/muster-hq/muster/internal/sleep"
)

const (
	// recheckTime is how long Recheck waits for services. It is longer than a single crash counts as a failure.
	recheckTime     = crashPeriod + 15*time.Second
	recheckInterval = 3 * time.Second
)

// Recheck brings Failure up to date for a resource, without waiting for the next probes. It returns as soon as the
// resource's services run and pass their checks, or when they have kept failing for about as long as probes tolerate.
// After an error, their health is unknown.
func (m *Monitor) Recheck(ctx context.Context, resource string, services Services) error {
	deadline := time.Now().Add(recheckTime)
	for ctx.Err() == nil {
		isLast := time.Now().After(deadline)
		failure, isStarting, err := m.findFailure(ctx, services)
		if err != nil {
			return err
		}

		works := failure == "" && len(m.Down(ctx, services)) == 0
		if ctx.Err() == nil && (works || (isLast && !isStarting)) {
			m.setFailure(resource, failure)
			return nil
		}

		sleep.For(ctx, recheckInterval)
	}

	return context.Cause(ctx)
}

func (m *Monitor) setFailure(resource, failure string) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if failure == "" {
		delete(m.failures, resource)
		delete(m.record.Failing, resource)
	} else if m.record.Failing[resource] == "" {
		m.record.Failing[resource] = failure
	}
}
