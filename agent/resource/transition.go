package resource

import (
	"bytes"
	"context"
	"encoding/json"

	"github.com/muster-hq/muster/internal/resourcetype"
)

// TransitionChecker is a resource type that refuses some edits, because reverting them would not bring data back.
type TransitionChecker interface {
	// CheckTransition returns why want must not follow the last applied attributes, or nil. It changes nothing.
	CheckTransition(ctx context.Context, id string, previous, want json.RawMessage) error
}

// CheckTransition calls c.CheckTransition if c has it and the attributes have changed, and masks secrets in its error.
func CheckTransition(ctx context.Context, c Type, id string, previous, want json.RawMessage) error {
	checker, ok := c.(TransitionChecker)
	if !ok || previous == nil || bytes.Equal(previous, want) {
		return nil
	}

	previous, oldSecrets := resourcetype.CutSecrets(previous)
	want, secrets := resourcetype.CutSecrets(want)
	return secrets.MaskError(oldSecrets.MaskError(checker.CheckTransition(ctx, id, previous, want)))
}
