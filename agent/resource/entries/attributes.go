package entries

import (
	"context"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// hostsType is the resource type for /etc/hosts.
type hostsType struct {
	*textfile.Type[*resourcetype.HostsEntry]
}

// RevertibleAttributes implements resource.AttributeReverter.
func (c hostsType) RevertibleAttributes() []string { return []string{"aliases"} }

// ReadAttributes implements resource.AttributeReverter.
func (c hostsType) ReadAttributes(
	ctx context.Context, id string, _ map[string]resource.State,
) (resource.State, error) {
	return resource.ReadIfPresent(ctx, c, id)
}

// RevertAttribute implements resource.AttributeReverter.
func (c hostsType) RevertAttribute(_ context.Context, a resource.DroppedAttribute) resource.State {
	return a.Earlier()
}
