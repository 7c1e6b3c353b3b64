package links

import (
	"context"

	"github.com/muster-hq/muster/agent/resource"
)

// RevertibleAttributes implements resource.AttributeReverter.
func (c *Type) RevertibleAttributes() []string { return []string{"owner", "group"} }

// ReadAttributes implements resource.AttributeReverter.
func (c *Type) ReadAttributes(ctx context.Context, id string, _ map[string]resource.State) (resource.State, error) {
	return resource.ReadIfPresent(ctx, c, id)
}

// RevertAttribute implements resource.AttributeReverter.
func (c *Type) RevertAttribute(_ context.Context, a resource.DroppedAttribute) resource.State {
	return a.Earlier()
}
