package permissions

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
)

// revertMember is the member of a desired state that holds a revert. Only RevertAttribute adds it.
const revertMember = "_revert"

// revert takes dropped attributes back. Each match had its own values, which ordinary attributes cannot express.
type revert struct {
	Dropped   []string
	Stated    []string // all attributes that applications have ever declared
	Originals []original
}

// RevertibleAttributes implements resource.AttributeReverter.
func (c *Type) RevertibleAttributes() []string {
	return []string{"owner", "group", "mode", "recursive"}
}

// ReadAttributes implements resource.AttributeReverter. Record already has the earlier values.
func (c *Type) ReadAttributes(_ context.Context, _ string, _ map[string]resource.State) (resource.State, error) {
	return resource.State{"present": true}, nil
}

// RevertAttribute implements resource.AttributeReverter.
func (c *Type) RevertAttribute(_ context.Context, a resource.DroppedAttribute) resource.State {
	others, _ := a.After[revertMember].(revert)
	all := revert{Dropped: append(others.Dropped, a.Name), Stated: a.History.Stated}
	if a.History.Decode(&all.Originals) != nil {
		return nil
	}

	return resource.State{revertMember: all}
}

// cutRevert separates the revert in a desired state, which is usually empty, from the declared attributes.
func cutRevert(want json.RawMessage) (declared json.RawMessage, r revert, err error) {
	var members map[string]json.RawMessage
	_ = json.Unmarshal(want, &members) // the caller reports invalid attributes
	if members[revertMember] == nil {
		return want, r, nil
	}

	if err := json.Unmarshal(members[revertMember], &r); err != nil {
		return nil, r, err
	}

	delete(members, revertMember)
	declared, err = json.Marshal(members)
	return declared, r, err
}

// planRevert returns the matches with their attributes after a revert. former has the paths that only a dropped
// recursion has matched.
func (c *Type) planRevert(r revert, matches []match) (current, former []change, err error) {
	originals := map[string]original{}
	for _, old := range r.Originals {
		originals[string(old.Path)] = old
	}

	for _, m := range matches {
		current = append(current, change{m, c.revertedAttr(r, originals, m)})
		delete(originals, m.path)
	}

	if !slices.Contains(r.Dropped, "recursive") {
		return current, nil, nil
	}

	unmatched := slices.DeleteFunc(r.Originals, func(old original) bool { return originals[string(old.Path)].Path == nil })
	former, err = c.restorations(r.Stated, unmatched)
	return current, former, err
}

func (c *Type) revertedAttr(r revert, originals map[string]original, m match) sys.Attr {
	attr := posix.AttrOf(c.sys, m.Info)
	if old, ok := originals[m.path]; ok && old.IsDir == m.Type.IsDir() {
		return restored(r.Dropped, old, attr)
	}

	return attr
}
