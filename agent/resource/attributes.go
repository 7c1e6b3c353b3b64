package resource

import "context"

// AttributeReverter is a resource type that can take back an attribute that an edit has added to a managed resource.
type AttributeReverter interface {
	// RevertibleAttributes lists those attributes, in the order in which RevertAttribute has to see them.
	RevertibleAttributes() []string
	// ReadAttributes returns their values and whatever else RevertAttribute needs, or nil if the resource is missing. It
	// returns no secrets. earlier has its results from before the attributes that were already added, by attribute.
	ReadAttributes(ctx context.Context, id string, earlier map[string]State) (State, error)
	// RevertAttribute returns the attributes to apply in place of a dropped one. before is what ReadAttributes returned
	// before that attribute was added, and after has the values that the resource is otherwise going to have.
	RevertAttribute(ctx context.Context, name string, before, after State) State
}
