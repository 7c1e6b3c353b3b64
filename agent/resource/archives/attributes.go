package archives

import (
	"context"

	"github.com/muster-hq/muster/agent/resource"
)

// RevertibleAttributes implements resource.AttributeReverter.
func (c *Type) RevertibleAttributes() []string { return []string{"owner", "group"} }

// ReadAttributes implements resource.AttributeReverter.
func (c *Type) ReadAttributes(_ context.Context, id string, _ map[string]resource.State) (resource.State, error) {
	have, err := c.storeOf(id).load()
	if err != nil {
		return nil, err
	}

	// All members that the archive manages have the same owner and group.
	for _, m := range have.Members {
		if !m.Shared && m.UID >= 0 && m.GID >= 0 {
			return resource.State{"owner": c.sys.UserName(m.UID), "group": c.sys.GroupName(m.GID)}, nil
		}
	}

	return nil, nil
}

// RevertAttribute implements resource.AttributeReverter.
func (c *Type) RevertAttribute(_ context.Context, a resource.DroppedAttribute) resource.State {
	return a.Earlier()
}
