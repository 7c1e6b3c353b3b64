package serve

import (
	"context"

	"github.com/muster-hq/muster/cluster"
)

// runStoredRequests runs the writes that have waited for approval or for their time. It needs the node's API.
func (d *duties) runStoredRequests(ctx context.Context, _ *cluster.Lead) error {
	select {
	case <-d.apiReady:
		d.apiServer.RunStoredRequests(ctx)
	case <-ctx.Done():
	}

	return nil
}
