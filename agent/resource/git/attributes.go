package git

import (
	"context"

	"github.com/muster-hq/muster/agent/resource"
)

// RevertibleAttributes implements resource.AttributeReverter.
func (c *Type) RevertibleAttributes() []string { return []string{"revision", "owner", "submodules"} }

// ReadAttributes implements resource.AttributeReverter.
func (c *Type) ReadAttributes(ctx context.Context, id string, _ map[string]resource.State) (resource.State, error) {
	return resource.ReadIfPresent(ctx, c, id)
}

// RevertAttribute implements resource.AttributeReverter. Apply neither deletes submodules nor takes a checkout from a
// user, who could have configured git to run programs.
func (c *Type) RevertAttribute(_ context.Context, a resource.DroppedAttribute) resource.State {
	if a.Name != "revision" {
		return nil
	}

	return a.Earlier()
}
