package resource

import (
	"context"
	"encoding/json"
)

// Previewer is a resource type that can predict that Apply will refuse a change.
type Previewer interface {
	// Preview returns the error with which Apply would refuse want, or nil. It changes nothing.
	Preview(ctx context.Context, id string, want json.RawMessage) error
}

// Peers describes the other resources of a type, for changes that affect more than one: removing a package also removes
// the packages that depend on it.
type Peers struct {
	// Removed has the ids that the same change removes, in an earlier or a later step.
	Removed []string
	// Declared has the ids that applications of the host declare. They must stay unless they are in Removed.
	Declared []string
}

type peersKey struct{}

// WithPeers returns a context for Apply and Preview. Only resource types that need the peers call the function.
func WithPeers(ctx context.Context, peers func() Peers) context.Context {
	return context.WithValue(ctx, peersKey{}, peers)
}

// PeersFrom returns the peers of a context from WithPeers, and none for other contexts.
func PeersFrom(ctx context.Context) Peers {
	if peers, ok := ctx.Value(peersKey{}).(func() Peers); ok {
		return peers()
	}

	return Peers{}
}
