package ownership

import (
	"context"
	"encoding/json"
	"slices"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/dispatch/wire"
)

// memberships is recorded while applications declare a user's groups or a group's members.
type memberships struct {
	Before       []string `json:"before,omitempty"`       // the list just before an application declared it
	Applications []string `json:"applications,omitempty"` // that declare it
}

// membershipAttribute returns the attribute in which a resource type lists memberships, and the resource type of the
// list's items. Both are "" except for users and groups.
func membershipAttribute(resourceType string) (attribute, itemType string) {
	switch resourceType {
	case "users":
		return "groups", "groups"
	case "groups":
		return "members", "users"
	}

	return "", ""
}

// attributesOf splits a desired state into its attributes.
func attributesOf(want json.RawMessage) map[string]json.RawMessage {
	attributes := map[string]json.RawMessage{}
	_ = json.Unmarshal(want, &attributes) // the resource type refuses an invalid want
	return attributes
}

// declaredMemberships returns the list in a desired state, or nil if it has none.
func declaredMemberships(resourceType string, want json.RawMessage) (names []string) {
	if attribute, _ := membershipAttribute(resourceType); attribute != "" {
		_ = json.Unmarshal(attributesOf(want)[attribute], &names) // it may be missing
	}

	return names
}

func (c *Change) readMemberships(ctx context.Context, k key) ([]string, error) {
	attribute, _ := membershipAttribute(k.Type)
	state, err := c.types.Get(k.Type).Read(ctx, k.ID)
	names, _ := state[attribute].([]string) // a missing account has none
	return names, err
}

// RecordMemberships notes that a step declares a user's groups or a group's members, if it does. Call it just before
// the step, so that the memberships that a package has set up don't count as the application's.
func (c *Change) RecordMemberships(ctx context.Context, step int) (err error) {
	s := c.steps[step]
	r, known := c.ledger.get(c.key(step))
	applications := r.Memberships.Applications
	if !known || declaredMemberships(s.Type, s.Want) == nil || slices.Contains(applications, s.Origin.Application) {
		return nil
	}

	if len(applications) == 0 {
		if r.Memberships.Before, err = c.readMemberships(ctx, r.key); err != nil {
			return err
		}
	}

	r.Memberships.Applications = append(slices.Clip(applications), s.Origin.Application)
	r.noteApplication(s)
	c.ledger.put(r)
	return nil
}

// wantWithMemberships returns a step's attributes. If the last application stops declaring a user's groups or a group's
// members, it adds that list once more, without the memberships that it has granted. A list that is null instead of
// missing leaves the memberships as they are.
func (c *Change) wantWithMemberships(ctx context.Context, step int) (json.RawMessage, error) {
	s := c.steps[step]
	r, _ := c.renamedRecord(step)
	if !c.dropsMemberships(r) || c.Wanted(s.Type, s.Resource, "ensure") == resource.Absent {
		return s.Want, nil
	}

	current, err := c.readMemberships(ctx, r.key)
	if err != nil {
		return nil, err
	}

	attribute, itemType := membershipAttribute(s.Type)
	kept := []string{}
	for _, name := range current {
		if slices.Contains(r.Memberships.Before, name) || c.willList(key{itemType, name}, r.ID) {
			kept = append(kept, name)
		}
	}

	attributes := attributesOf(s.Want)
	if attributes[attribute], err = json.Marshal(kept); err != nil {
		return nil, err
	}

	return json.Marshal(attributes)
}

// dropsMemberships reports whether applications have declared a resource's memberships, and none does after the change.
func (c *Change) dropsMemberships(r record) bool {
	remaining := r.Memberships.Applications
	if len(remaining) == 0 {
		return false
	}

	attribute, _ := membershipAttribute(r.Type)
	for i, s := range c.steps {
		if c.key(i) != r.key || !c.manages(s) {
			continue
		}

		if attributesOf(s.Want)[attribute] != nil {
			return false
		}

		remaining = withoutName(remaining, s.Origin.Application)
	}

	return len(remaining) == 0
}

// willList reports whether the desired state of a user or group lists a name after the change.
func (c *Change) willList(k key, name string) bool {
	want := c.watched(k.Type, k.ID)
	for i, s := range c.steps {
		if c.key(i) == k && s.ManagesResource() {
			want = s.Want
		}
	}

	return slices.Contains(declaredMemberships(k.Type, want), name)
}

// endMemberships forgets the applications that no longer declare memberships. That has to wait for the end of the
// order, because a rollback grants the memberships again.
func (c *Change) endMemberships(results []wire.StepResult) {
	for i, s := range c.steps {
		r, _ := c.ledger.get(c.key(i))
		if results[i].Status != wire.StatusOK || !slices.Contains(r.Memberships.Applications, s.Origin.Application) {
			continue
		}

		if c.manages(s) && declaredMemberships(s.Type, s.Want) == nil {
			r.Memberships.Applications = withoutName(r.Memberships.Applications, s.Origin.Application)
			c.ledger.put(r)
		}
	}
}

// DeclaresMemberships implements resource.Change.
func (c *Change) DeclaresMemberships(resourceType, id string) bool {
	r, _ := c.ledger.get(key{resourceType, id})
	return len(r.Memberships.Applications) > 0
}

func withoutName(names []string, name string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(other string) bool { return other == name })
}
