package permissions

import (
	"context"

	"github.com/muster-hq/muster/agent/resource"
)

// RevertibleAttributes implements resource.AttributeReverter.
func (c *Type) RevertibleAttributes() []string {
	return []string{"owner", "group", "mode", "recursive"}
}

// ReadAttributes implements resource.AttributeReverter.
func (c *Type) ReadAttributes(_ context.Context, _ string, _ map[string]resource.State) (resource.State, error) {
	return resource.State{}, nil
}

// RevertAttribute implements resource.AttributeReverter. Each match had its own values, which attributes cannot
// express. Only Restore brings them back.
func (c *Type) RevertAttribute(_ context.Context, _ resource.DroppedAttribute) resource.State {
	return nil
}
