package resource

import "context"

// AttributeReverter is a resource type that can take back an attribute that an edit has added to a managed resource.
type AttributeReverter interface {
	// RevertibleAttributes lists those attributes, in the order in which RevertAttribute has to see them.
	RevertibleAttributes() []string
	// ReadAttributes returns their values and whatever else RevertAttribute needs, or nil if the resource is missing.
	// The result may contain a password hash, so it must never be shown. earlier has its results from before the
	// attributes that were already added, by attribute.
	ReadAttributes(ctx context.Context, id string, earlier map[string]State) (State, error)
	// RevertAttribute returns the attributes to apply in place of a dropped one. If it returns nil, the agent warns that
	// the value stays, unless ReadAttributes shows that it is the earlier one.
	RevertAttribute(ctx context.Context, a DroppedAttribute) State
}

// DroppedAttribute is an attribute that an edit has added, and that no application declares any more.
type DroppedAttribute struct {
	Name    string
	Before  State   // what ReadAttributes returned before the attribute was added
	After   State   // the values that the resource is otherwise going to have
	History History // of the whole resource
	// WasDeclared reports whether an application has declared a value since the attribute was added.
	WasDeclared func(value string) bool
}

// Earlier returns the attribute with its earlier value, or nil if it had none.
func (a DroppedAttribute) Earlier() State {
	if a.Before[a.Name] == nil {
		return nil
	}

	return State{a.Name: a.Before[a.Name]}
}

// ReadIfPresent implements ReadAttributes for a type whose Read uses the names of its attributes.
func ReadIfPresent(ctx context.Context, c Type, id string) (State, error) {
	state, err := c.Read(ctx, id)
	if err != nil || state["present"] == false || state["installed"] == false {
		return nil, err
	}

	return state, nil
}
