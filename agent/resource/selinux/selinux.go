// Package selinux manages local changes to the SELinux policy: booleans, and the types of ports and paths. The id is
// boolean#NAME, port#NUMBER/PROTOCOL or path#PATH.
//
// semanage makes all changes. It takes seconds even to list them, so checks read the files of its store instead. A rule
// is in its desired state only if the store has it, even if the policy's default is the same.
package selinux

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Type implements resource.Type, Watcher and Restorer. Without SELinux, nothing differs and nothing
// changes.
type Type struct{ sys *sys.Machine }

// New returns the resource type for a machine.
func New(m *sys.Machine) *Type { return &Type{m} }

// Name returns "selinux".
func (c *Type) Name() string { return "selinux" }

// setting is the state of a boolean, port or path.
type setting struct {
	// Stored is the value in semanage's store: a type, or "1" or "0" for a boolean. It is "" if the store has none.
	Stored string `json:"stored,omitempty"`
	// Active is the value of a boolean in the kernel.
	Active string `json:"active,omitempty"`
}

// subject is a boolean, port or path.
type subject interface {
	// read returns the current state.
	read() (setting, error)
	// compare returns how the subject, whose state is found, differs from wanted.
	compare(found, wanted setting) (resource.Diff, error)
	// change takes the subject from the state found to wanted.
	change(ctx context.Context, found, wanted setting) error
}

// subjectOf returns the subject with an id, or nil if the machine has no SELinux.
func (c *Type) subjectOf(id string) (subject, error) {
	if c.sys.SELinux() == nil {
		return nil, nil
	}

	s := store{c.sys}
	switch kind, name, _ := strings.Cut(id, "#"); kind {
	case "boolean":
		return boolean{s, name}, nil
	case "port":
		number, protocol, _ := strings.Cut(name, "/")
		return port{s, number, protocol}, nil
	case "path":
		return tree{s, name}, nil
	}

	return nil, fmt.Errorf("%.200q is not the id of an SELinux rule; use boolean#NAME, port#NUMBER/tcp or path#PATH", id)
}

// Read returns whether the store has the rule, and its type or current value.
func (c *Type) Read(_ context.Context, id string) (resource.State, error) {
	s, err := c.subjectOf(id)
	if s == nil {
		return resource.State{"present": false}, err
	}

	found, err := s.read()
	if found.Active != "" {
		return resource.State{"present": true, "value": found.Active == on}, err
	}

	return resource.State{"present": found.Stored != "", "type": found.Stored}, err
}

// plan is the difference between two states of a subject.
type plan struct {
	subject       subject
	found, wanted setting
	diff          resource.Diff
}

func newPlan(s subject, wanted setting) (plan, error) {
	found, err := s.read()
	if err != nil {
		return plan{}, err
	}

	diff, err := s.compare(found, wanted)
	return plan{s, found, wanted, diff}, err
}

// run makes the change, and verifies that it has taken effect.
func (p plan) run(ctx context.Context) error {
	if err := p.subject.change(ctx, p.found, p.wanted); err != nil {
		return err
	}

	after, err := newPlan(p.subject, p.wanted)
	if err == nil && !after.diff.Empty() {
		return fmt.Errorf("semanage succeeded, but the rule has no effect: %s", describe(after.diff))
	}

	return err
}

func describe(d resource.Diff) string {
	if text, ok := d.Observed[resourcetype.Differs].(string); ok {
		return text
	}

	return fmt.Sprint(d.Observed)
}

// planFor decodes the attributes and compares them with the machine.
func (c *Type) planFor(id string, want json.RawMessage) (plan, error) {
	var rule resourcetype.SELinuxRule
	if err := resourcetype.Decode(id, want, &rule); err != nil {
		return plan{}, err
	}

	s, err := c.subjectOf(id)
	switch {
	case s == nil:
		return plan{}, err
	case rule.Boolean == "":
		return newPlan(s, setting{Stored: rule.Type})
	case rule.Value == nil || *rule.Value:
		return newPlan(s, setting{Stored: on, Active: on})
	}

	return newPlan(s, setting{Stored: off, Active: off})
}

// Check compares the rule with the store and the kernel.
func (c *Type) Check(_ context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	p, err := c.planFor(id, want)
	return p.diff, err
}

// Apply adds or changes the rule. For a path, it also relabels the existing files.
func (c *Type) Apply(ctx context.Context, id string, want json.RawMessage) (resource.Diff, error) {
	p, err := c.planFor(id, want)
	if err != nil || p.diff.Empty() {
		return resource.Diff{}, err
	}

	if err := p.run(ctx); err != nil {
		return resource.Diff{}, err
	}

	return p.diff, nil
}

// Record implements resource.Restorer.
func (c *Type) Record(
	_ context.Context, id string, _ json.RawMessage, _ resource.Copies,
) (resource.Original, error) {
	s, err := c.subjectOf(id)
	if s == nil {
		return resource.Original{}, err
	}

	found, err := s.read()
	if err != nil || found == (setting{}) {
		return resource.Original{}, err
	}

	return resource.Found(found)
}

// Restore implements resource.Restorer. It plans to return the rule to its recorded state. A purge removes it from the
// store instead, so that the policy's default applies.
func (c *Type) Restore(_ context.Context, id string, r resource.Release) (resource.Plan, error) {
	s, err := c.subjectOf(id)
	if s == nil {
		return resource.Plan{Effect: resource.Missing}, err
	}

	var original setting
	if err := r.Decode(&original); err != nil {
		return resource.Plan{}, err
	}

	if r.Purge {
		original.Stored = ""
	}

	p, err := newPlan(s, original)
	existed := original != setting{}
	switch {
	case err != nil:
		return resource.Plan{}, err
	case p.diff.Empty() && existed:
		return resource.Unchanged(), nil
	case p.diff.Empty():
		return resource.Plan{Effect: resource.Missing}, nil
	case existed:
		return resource.Plan{Effect: resource.Restored, Detail: "as it was found", Do: p.run}, nil
	}

	return resource.Plan{Effect: resource.Removed, Do: p.run}, nil
}
