package resource

import (
	"context"
	"errors"
)

// WatchTogether runs several sources of events for one Watcher. When one of them returns, it stops the others, and
// returns the errors of all.
func WatchTogether(ctx context.Context, watches ...func(ctx context.Context) error) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()

	ended := make(chan error)
	for _, watch := range watches {
		go func() { ended <- watch(ctx) }()
	}

	var err error
	for range watches {
		err = errors.Join(err, <-ended)
		stop()
	}

	return err
}

// ReportAll returns a function that calls changed for each id, for events that may concern any resource.
func ReportAll(ids []string, changed func(id string)) func() {
	return func() {
		for _, id := range ids {
			changed(id)
		}
	}
}
