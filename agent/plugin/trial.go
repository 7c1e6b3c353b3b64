package plugin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
)

// Trial tests a plugin for its author, with the code and the limits of the agent.
type Trial struct {
	Program    *Program
	Facts      bool           // it provides facts, not a resource type
	Name       string         // of the resource
	Attributes resource.State // of the resource
	Apply      bool           // apply the resource, and then put back what was found
	Out        io.Writer
}

func (t Trial) print(result, step, format string, args ...any) {
	fmt.Fprintf(t.Out, "%-7s %-8s %s\n", result, step, fmt.Sprintf(format, args...))
}

// Run implements "muster-agent plugin test", with which an author tests a plugin. It asks the plugin to describe
// itself, reads twice to see that the result is stable, and compares the result with t.Attributes. With t.Apply, it
// also applies and restores the resource. A plugin that provides facts is only described and read.
//
// Run prints a line for each step that passes, and returns the error of the first step that fails.
func (t Trial) Run(ctx context.Context) error {
	d, err := t.Program.Describe(ctx)
	if err != nil {
		return err
	}

	t.print("ok", "describe", "%s", strings.Join(d.Names(), ", "))
	if t.Facts {
		return t.readTwice(d, func() (resource.State, error) {
			facts, _, err := t.Program.readFacts(ctx)
			return facts, err
		})
	}

	if len(d.Watch) == 0 && d.Interval == 0 {
		t.print("note", "describe", "without watch or interval, only the agent's slow timer finds drift")
	}

	c := newType(t.Program)
	read := func() (resource.State, error) { return c.Read(ctx, t.Name) }
	if len(t.Attributes) == 0 && !t.Apply {
		t.print("note", "read", "the plugin gets no attributes: pass them with --set KEY=VALUE")
		return t.readTwice(d, read)
	}

	// Check comes first, because it stores the attributes that Read passes to the plugin.
	diff, err := c.Check(ctx, t.Name, encode(t.Attributes))
	if err != nil {
		return err
	}

	if err := t.readTwice(d, read); err != nil {
		return err
	}

	if diff.Empty() {
		t.print("skipped", "apply", "nothing differs: specify other attributes, or another --name")
		return nil
	}

	t.print("ok", "compare", "would change %s to %s", encode(diff.Observed), encode(diff.Expected))
	if !t.Apply {
		t.print("skipped", "apply", "--apply changes this machine, and then puts back what it found")
		return nil
	}

	return t.applyAndRestore(ctx, c)
}

// readTwice tests that a response does not change by itself.
func (t Trial) readTwice(d *Description, read func() (resource.State, error)) error {
	first, err := read()
	if err != nil {
		return err
	}

	second, err := read()
	if err != nil {
		return err
	}

	for _, name := range slices.Sorted(maps.Keys(first)) {
		switch p := d.properties[name]; {
		case reflect.DeepEqual(first[name], second[name]) || (p != nil && p.ReadOnly):
		case t.Facts:
			t.print("note", "read", "%s changes each time, and each change is a new version of the host's facts", name)
		default:
			return t.Program.invalidResponse("read", fmt.Errorf("%s changes each time: leave it out, or mark it readOnly", name))
		}
	}

	t.print("ok", "read", "%s", encode(first))
	return nil
}

// applyAndRestore records the resource, applies it, and then restores what it found, even if applying failed.
func (t Trial) applyAndRestore(ctx context.Context, c *Type) error {
	found, err := c.Record(ctx, t.Name, encode(t.Attributes), nil)
	if err != nil {
		return err
	}

	_, applyErr := c.Apply(ctx, t.Name, encode(t.Attributes))
	if applyErr == nil {
		t.print("ok", "apply", "read shows the specified attributes")
	} else if state, err := c.Read(ctx, t.Name); err == nil {
		t.print("failed", "apply", "read shows %s", encode(state))
	}

	history := resource.History{Original: found, Stated: slices.Collect(maps.Keys(t.Attributes))}
	plan, err := t.restore(ctx, c, history)
	if err != nil {
		return errors.Join(applyErr, fmt.Errorf("%s was not put back as it was found: %w", t.Name, err))
	}

	t.print("ok", "restore", "%s", plan.Effect)
	return applyErr
}

// restore plans the release of the resource and carries it out.
func (t Trial) restore(ctx context.Context, c *Type, history resource.History) (resource.Plan, error) {
	plan, err := c.Restore(ctx, t.Name, resource.Release{History: history})
	if err != nil || plan.Do == nil {
		return plan, err
	}

	return plan, plan.Do(ctx)
}
