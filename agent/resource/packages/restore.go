package packages

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/apt"
)

// Record implements resource.Restorer. A package exists if it is half installed or provided by another one. For a missing package, the
// copy lists all others, so that the dependencies that it brings can be told from those that were there.
func (c *Collection) Record(ctx context.Context, id string, _ json.RawMessage, copies resource.Copies) (resource.Original, error) {
	if _, err := c.want(id, nil); err != nil {
		return resource.Original{}, err
	}
	var s status
	db, err := c.readDatabase(ctx)
	if err == nil {
		s, err = c.status(ctx, db, id)
	}
	o := resource.Original{Exists: s.present()}
	if err == nil && !o.Exists {
		var names []string
		for _, other := range db.packages {
			if other.present() {
				names = append(names, other.name)
			}
		}
		o.Copy, err = copies.Keep(strings.NewReader(strings.Join(names, "\n")))
	}
	if err != nil {
		return o, fmt.Errorf("package %s: %w", id, err)
	}
	return o, nil
}

// Restore implements resource.Restorer. A package that was there stays at its present version. One that was added is removed with the
// dependencies that it brought and that nothing needs any more. It is an error if the removal would take other packages along.
func (c *Collection) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	if !r.Added && !r.Purge {
		return resource.Unchanged(), nil
	}
	if _, err := c.want(id, nil); err != nil {
		return resource.Plan{}, err
	}
	p, w, verb := resource.Plan{Effect: resource.Removed}, Want{Ensure: resource.Absent}, "remove"
	if r.Purge {
		p.Detail, w.Ensure, verb = "with its configuration", Purged, "purge"
	}
	once, err := r.Change.Once("packages", func() (any, error) { return c.planRemoval(ctx, w, r.Change.Unwanted(c.Name())) })
	if err != nil {
		return p, fmt.Errorf("package %s: %w", id, err)
	}
	m := once.(*removal)
	if !slices.Contains(m.ids, id) {
		return resource.Plan{Effect: resource.Missing}, nil
	}
	var along []string
	if !m.exact {
		if along, err = c.removedWith(ctx, id, w); errors.Is(err, errShared) {
			return resource.Plan{Effect: resource.Stays, Detail: err.Error()}, nil
		} else if err != nil {
			return p, fmt.Errorf("package %s: %w", id, err)
		}
	}
	brought := m.claim(id, r)
	p.Also = without(append(without(along, brought), brought...), m.ids)
	p.Do = func(ctx context.Context) error {
		if err := resource.Applying(c, id, resource.State{"ensure": w.Ensure})(ctx); err != nil || len(brought) == 0 {
			return err
		}
		return c.removeDependencies(ctx, append([]string{verb, "--"}, brought...), m)
	}
	return p, nil
}

// removal is the simulated removal of all unwanted packages of a change. One simulation for each would make a dry run too slow.
type removal struct {
	ids     []string          // of the packages that are still to be removed
	names   []string          // the same, as apt calls them
	exact   bool              // apt removes these ids and nothing else
	unused  []string          // their dependencies that nothing else needs
	claimed map[string]string // id with which an unused dependency goes
}

func (c *Collection) planRemoval(ctx context.Context, w Want, unwanted []string) (*removal, error) {
	m := &removal{claimed: map[string]string{}}
	db, err := c.readDatabase(ctx)
	if err != nil {
		return nil, err
	}
	for _, id := range unwanted {
		d, err := c.compare(ctx, id, w)
		s, statusErr := c.status(ctx, db, id)
		if err = errors.Join(err, statusErr); err != nil {
			return nil, err
		}
		if !d.Empty() {
			m.ids, m.names = append(m.ids, id), append(m.names, s.name)
		}
	}
	_, kept, err := c.peers(ctx, db, "")
	if err != nil || len(m.names) == 0 {
		return m, err
	}
	args := append([]string{"remove", "--"}, m.names...)
	removed, err := c.simulate(ctx, args)
	if err != nil { // the package that apt refuses reports it
		return m, nil
	}
	m.exact = len(without(removed, without(m.ids, kept))) == 0
	dependencies, err := c.automaticDependencies(ctx, m.names)
	if err != nil || len(dependencies) == 0 || len(without(removed, without(slices.Concat(m.names, dependencies), kept))) > 0 {
		return m, err
	}
	unneeded, _ := c.simulate(ctx, append([]string{"--auto-remove"}, args...)) // if apt refuses, the dependencies stay
	m.unused = without(dependencies, slices.Concat(without(dependencies, unneeded), m.names, kept))
	// apt considers a declared package unneeded if it came as a dependency. What that one needs must stay, too.
	if others := without(unneeded, slices.Concat(m.names, m.unused)); len(others) > 0 {
		dependencies, err = c.automaticDependencies(ctx, others)
		m.unused = without(m.unused, dependencies)
	}
	return m, err
}

// claim returns the unused dependencies that were not there before a package, unless they go with another one.
func (m *removal) claim(id string, r resource.Release) (brought []string) {
	before, err := r.Copies.Copy(r.Copy)
	if err != nil { // the package was there, or its record is damaged
		return nil
	}
	for _, name := range without(m.unused, strings.Fields(string(before))) {
		if by := m.claimed[name]; by == "" || by == id {
			m.claimed[name], brought = id, append(brought, name)
		}
	}
	return brought
}

// removedWith returns what apt removes for one package, or the refusal.
func (c *Collection) removedWith(ctx context.Context, id string, w Want) ([]string, error) {
	if d, err := c.compare(ctx, id, w); err != nil || d.Empty() { // it went with an earlier one
		return nil, err
	}
	args, err := c.plan(ctx, id, w)
	if err != nil {
		return nil, err
	}
	return c.simulate(ctx, args)
}

// removeDependencies runs apt-get, unless that would remove a package that the change does not remove anyway.
func (c *Collection) removeDependencies(ctx context.Context, args []string, m *removal) error {
	removed, err := c.simulate(ctx, args)
	others := slices.DeleteFunc(without(removed, m.names), func(name string) bool { return m.claimed[name] != "" })
	if err != nil || len(others) > 0 {
		return err
	}
	r, err := apt.Run(ctx, c.sys, append(apt.Get(c.lockWait), args...)...)
	if err == nil && r.ExitCode != 0 {
		err = fmt.Errorf("apt-get could not remove the dependencies that the package brought: %s", apt.ErrorText(r))
	}
	return err
}
