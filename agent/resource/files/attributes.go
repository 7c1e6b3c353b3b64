package files

import (
	"context"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
)

// RevertibleAttributes implements resource.AttributeReverter.
func (c *Type) RevertibleAttributes() []string { return posix.RevertibleAttributes() }

// ReadAttributes implements resource.AttributeReverter.
func (c *Type) ReadAttributes(_ context.Context, id string, _ map[string]resource.State) (resource.State, error) {
	info, exists, err := c.lstat(id)
	if err != nil || !exists || !info.Type.IsRegular() { // the mode of a link is 0777
		return nil, err
	}

	return posix.Attributes(c.sys, info), nil
}

// RevertAttribute implements resource.AttributeReverter.
func (c *Type) RevertAttribute(ctx context.Context, a resource.DroppedAttribute) resource.State {
	return posix.RevertAttribute(ctx, c.sys, a.Name, a.Before, a.After)
}
