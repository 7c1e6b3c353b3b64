package ownership

import (
	"context"
	"encoding/json"
	"maps"
	"slices"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// declaration is recorded while applications declare an attribute that a resource.AttributeReverter can take back.
type declaration struct {
	// Before is the resource just before an edit added the attribute. It is nil if the resource has always had it.
	Before       resource.State `json:"before,omitempty"`
	Applications []string       `json:"applications,omitempty"` // that declare it
	Digests      []string       `json:"digests,omitempty"`      // of the strings that they have declared since Before
}

// setDeclaration stores an attribute's declaration, or forgets it if it has no applications.
func (r *record) setDeclaration(name string, d declaration) {
	attributes := map[string]declaration{} // a dry run may be reading the old map
	maps.Copy(attributes, r.Attributes)
	attributes[name] = d
	if len(d.Applications) == 0 {
		delete(attributes, name)
	}

	r.Attributes = attributes
}

// declaredValues returns the attributes of a desired state that are neither null nor empty.
func declaredValues(want json.RawMessage) resource.State {
	var values resource.State
	_ = json.Unmarshal(want, &values) // the resource type refuses an invalid want
	maps.DeleteFunc(values, func(_ string, value any) bool { return value == nil || value == "" })
	return values
}

// isAction reports whether a step applies something other than its application's declaration, for example because a
// person stops a service.
func isAction(s *wire.Step) bool { return s.Watch != nil }

// newAttributes returns the revertible attributes of a step that r doesn't have for the step's application.
func (c *Change) newAttributes(r record, s *wire.Step) []string {
	reverter, ok := c.types.Get(s.Type).(resource.AttributeReverter)
	if !ok || !c.manages(s) || isAction(s) {
		return nil
	}

	declared := declaredValues(s.Want)
	return slices.DeleteFunc(reverter.RevertibleAttributes(), func(name string) bool {
		return declared[name] == nil || slices.Contains(r.Attributes[name].Applications, s.Origin.Application)
	})
}

// addDeclarations adds a step's new attributes to r. before is kept for those that no other application declares.
func (c *Change) addDeclarations(r *record, s *wire.Step, before resource.State) {
	for _, name := range c.newAttributes(*r, s) {
		d, ok := r.Attributes[name]
		if !ok {
			d.Before = before
		}

		d.Applications = append(slices.Clip(d.Applications), s.Origin.Application)
		r.setDeclaration(name, d)
		r.noteApplication(s)
	}
}

// recordDigests notes the strings that a step declares for added attributes. The latest one is not enough, because a
// step may fail, or keep an earlier password.
func (c *Change) recordDigests(step int) {
	r, _ := c.ledger.get(c.key(step))
	for name, d := range r.Attributes {
		if d.Before == nil {
			continue
		}

		value, ok := declaredValues(c.steps[step].Want)[name].(string)
		if digest := wire.Digest([]byte(value)); ok && !slices.Contains(d.Digests, digest) {
			d.Digests = append(slices.Clip(d.Digests), digest)
			r.setDeclaration(name, d)
			c.ledger.put(r)
		}
	}
}

// RecordAttributes records the values that a step's new attributes replace. Call it just before the step. After an
// error, the step must not run.
func (c *Change) RecordAttributes(ctx context.Context, step int) (err error) {
	defer c.recordDigests(step)

	s := c.steps[step]
	r, known := c.ledger.get(c.key(step))
	reverter, ok := c.types.Get(s.Type).(resource.AttributeReverter)
	if !known || !ok || len(c.newAttributes(r, s)) == 0 {
		return nil
	}

	earlier := map[string]resource.State{}
	for name, d := range r.Attributes {
		earlier[name] = d.Before
	}

	var before resource.State
	if wasManaged := r.Order != c.order && c.watched(s.Type, s.Resource) != nil; wasManaged {
		if before, err = reverter.ReadAttributes(ctx, r.ID, earlier); err != nil {
			return err
		}
	}

	c.addDeclarations(&r, s, before)
	c.ledger.put(r)
	return nil
}

// Want returns the attributes that a step has to apply: its own, and those that take back the memberships and the added
// attributes that no application declares any more.
func (c *Change) Want(ctx context.Context, step int) (json.RawMessage, error) {
	want, err := c.wantWithMemberships(ctx, step)
	if err != nil {
		return nil, err
	}

	reverted, err := c.revertedValues(ctx, step)
	if err != nil || len(reverted) == 0 {
		return want, err
	}

	for name, value := range attributesOf(want) {
		if reverted[name] == nil {
			reverted[name] = value
		}
	}

	return json.Marshal(reverted)
}

// revertedValues returns the attributes that a step applies in place of the added ones that the change drops.
func (c *Change) revertedValues(ctx context.Context, step int) (resource.State, error) {
	s := c.steps[step]
	r, _ := c.renamedRecord(step)
	reverter, ok := c.types.Get(s.Type).(resource.AttributeReverter)
	if !ok || isAction(s) {
		return nil, nil
	}

	dropped := slices.DeleteFunc(reverter.RevertibleAttributes(), func(name string) bool {
		return r.Attributes[name].Before == nil || c.willDeclare(r, name)
	})
	if len(dropped) == 0 || c.Wanted(s.Type, s.Resource, "ensure") == resource.Absent {
		return nil, nil
	}

	current, err := reverter.ReadAttributes(ctx, r.ID, nil)
	if err != nil {
		return nil, err
	}

	after := resource.State{}
	maps.Copy(after, current)
	maps.Copy(after, declaredValues(s.Want))

	reverted := resource.State{}
	c.warnings[step] = nil
	for _, name := range dropped {
		d := r.Attributes[name]
		values := reverter.RevertAttribute(ctx, resource.DroppedAttribute{
			Name:        name,
			Before:      d.Before,
			After:       after,
			History:     r.History,
			WasDeclared: func(value string) bool { return slices.Contains(d.Digests, wire.Digest([]byte(value))) },
		})
		maps.DeleteFunc(values, func(name string, _ any) bool {
			return slices.Contains(reverter.RevertibleAttributes(), name) && c.willDeclare(r, name)
		})

		// An owner that no longer exists would fail this step and every later one.
		if len(values) > 0 && c.accepts(ctx, s, values) {
			maps.Copy(reverted, values)
			maps.Copy(after, values)
		} else if !isSameValue(current[name], d.Before[name]) {
			c.warnings[step] = append(c.warnings[step], name+" is no longer declared, but keeps its current value")
		}
	}

	return reverted, ctx.Err()
}

// Warnings describes the added attributes that a step drops without reverting them. Call it after Want.
func (c *Change) Warnings(step int) []string { return c.warnings[step] }

// isSameValue reports whether two values are known and equal. It compares JSON, because storing changes their types.
func isSameValue(a, b any) bool {
	first, _ := json.Marshal(a) // states are JSON
	second, _ := json.Marshal(b)
	return a != nil && string(first) == string(second)
}

// accepts reports whether attributes are valid for a step's resource on this machine.
func (c *Change) accepts(ctx context.Context, s *wire.Step, values resource.State) bool {
	attributes := resource.State{}
	if resourcetype.Has(s.Type) { // these types have required attributes
		maps.Copy(attributes, declaredValues(s.Want))
	}

	maps.Copy(attributes, values)
	want, err := json.Marshal(attributes)
	if err == nil {
		_, err = resource.Check(ctx, c.types.Get(s.Type), s.Resource, want)
	}

	return err == nil
}

// willDeclare reports whether any application declares an attribute after the change.
func (c *Change) willDeclare(r record, name string) bool {
	remaining := r.Attributes[name].Applications
	for _, s := range c.applying[r.key] {
		switch {
		case declaredValues(s.Want)[name] != nil:
			return true
		case c.order == "" && string(attributesOf(s.Want)[name]) == "null": // a dry run withholds passwords
			return true
		case c.manages(s):
			remaining = withoutName(remaining, s.Origin.Application)
		case c.order == "" && s.Origin.Application == "" && len(remaining) > 0:
			// A dry run names only the applications of accounts and services, so assume one that has declared it.
			remaining = remaining[1:]
		}
	}

	return len(remaining) > 0
}

// endDeclarations forgets the attributes that a step's application has dropped, or has failed to add. That has to wait
// for the end of the order, because a rollback brings a dropped attribute back.
func (c *Change) endDeclarations(ctx context.Context, step int, status wire.Status) {
	s := c.steps[step]
	r, _ := c.ledger.get(c.key(step))
	if len(r.Attributes) == 0 || !c.manages(s) || isAction(s) || status == wire.StatusSkipped {
		return
	}

	declared := declaredValues(s.Want)
	for name, d := range r.Attributes {
		hasEnded := declared[name] == nil
		if status != wire.StatusOK {
			hasEnded = declared[name] != nil && c.isUnapplied(ctx, r, name)
		}

		if hasEnded && slices.Contains(d.Applications, s.Origin.Application) {
			d.Applications = withoutName(d.Applications, s.Origin.Application)
			r.setDeclaration(name, d)
			c.ledger.put(r)
		}
	}
}

// isUnapplied reports whether an added attribute has left no trace. A step that failed halfway may have applied it.
func (c *Change) isUnapplied(ctx context.Context, r record, name string) bool {
	reverter, ok := c.types.Get(r.Type).(resource.AttributeReverter)
	if !ok || declaredValues(c.watched(r.Type, r.ID))[name] != nil {
		return false
	}

	current, err := reverter.ReadAttributes(ctx, r.ID, nil)
	before := r.Attributes[name].Before
	isStillMissing := current == nil && before == nil
	return err == nil && (isStillMissing || isSameValue(current[name], before[name]))
}
