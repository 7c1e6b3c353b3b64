package resource

import (
	"context"
	"encoding/json"
)

// Batcher is a resource type that changes several resources faster together than one by one. A batch is only a
// shortcut: each resource is still applied or restored afterward, which does whatever the batch has left.
type Batcher interface {
	// PlanBatch plans one change for the first item and as many of the next ones as can join it. It changes no resource.
	// The batch has no members if the first item has to go alone. After an error, all items have to.
	PlanBatch(ctx context.Context, items []BatchItem) (Batch, error)
}

// BatchItem is a resource that may join a batch.
type BatchItem struct {
	ID    string
	Want  json.RawMessage // without secrets
	Also  []string        // as in Plan
	Stays bool            // it needs no change, whatever Want is
}

// Batch is the result of PlanBatch.
type Batch struct {
	// Members has the differences of the resources that Do changes, by the indexes of their items.
	Members map[int]Diff
	// Do makes the change. It doesn't return a failure that one of the members is going to run into again, because
	// that member's error names the cause.
	Do func(ctx context.Context) error
}
