package packages

import (
	"context"

	"github.com/muster-hq/muster/agent/resource"
)

// RevertibleAttributes implements resource.AttributeReverter.
func (c *Type) RevertibleAttributes() []string { return []string{"hold", "version"} }

// ReadAttributes implements resource.AttributeReverter.
func (c *Type) ReadAttributes(ctx context.Context, id string, _ map[string]resource.State) (resource.State, error) {
	return resource.ReadIfPresent(ctx, c, id)
}

// RevertAttribute implements resource.AttributeReverter. The version stays, because the earlier one may be unable to
// read the data, or may no longer be available.
func (c *Type) RevertAttribute(_ context.Context, a resource.DroppedAttribute) resource.State {
	if a.Name != "hold" {
		return nil
	}

	return a.Earlier()
}
