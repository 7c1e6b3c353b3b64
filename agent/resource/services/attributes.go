package services

import (
	"context"

	"github.com/muster-hq/muster/agent/resource"
)

// RevertibleAttributes implements resource.AttributeReverter.
func (c *Type) RevertibleAttributes() []string { return []string{"enabled", "running"} }

// ReadAttributes implements resource.AttributeReverter.
func (c *Type) ReadAttributes(ctx context.Context, id string, _ map[string]resource.State) (resource.State, error) {
	s, err := c.status(ctx, id)
	if err != nil || !s.present {
		return nil, err
	}

	if !s.triggered {
		return resource.State{"enabled": s.Enabled, "running": s.Running}, nil
	}

	// A service that waits for its socket or timer is not off. Disabling and stopping it would take the trigger along,
	// such as the socket of sshd.
	values := resource.State{}
	if s.Enabled {
		values["enabled"] = true
	}

	if !s.oneshot {
		values["running"] = true
	}

	return values, nil
}

// RevertAttribute implements resource.AttributeReverter.
func (c *Type) RevertAttribute(_ context.Context, a resource.DroppedAttribute) resource.State {
	return a.Earlier()
}
