package packages

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// original is a package as the agent found it.
type original struct {
	Version   string
	Held      bool `json:",omitempty"`
	Replaced  bool `json:",omitempty"` // the application declared a version, or declared the package absent
	Automatic bool `json:",omitempty"` // it was marked as a mere dependency
}

// Record implements resource.Restorer. A package counts as existing even if it is half installed or only provided by
// another one. For a missing package, Record stores the names of all installed packages as the copy. Restore uses that
// list to tell the dependencies that came with the package from packages that were already there.
func (c *Type) Record(
	ctx context.Context, id string, raw json.RawMessage, copies resource.Copies,
) (resource.Original, error) {
	m, w, err := c.want(id, raw)
	if err != nil {
		return resource.Original{}, err
	}

	if stream, ok := m.stream(id); ok {
		return stream.record()
	}

	recorded, err := m.recordPackage(ctx, id, w, copies)
	if err != nil {
		return recorded, fmt.Errorf("package %s: %w", id, err)
	}

	return recorded, nil
}

// recordPackage records an installed package. For a missing one, it keeps the names of all installed packages.
func (m manager) recordPackage(
	ctx context.Context, id string, w Want, copies resource.Copies,
) (resource.Original, error) {
	db, s, err := m.find(ctx, id)
	if err != nil {
		return resource.Original{}, err
	}

	if !s.present() {
		var names []string
		for _, other := range db.packages {
			if other.present() {
				names = append(names, other.name)
			}
		}

		digest, err := copies.Keep(strings.NewReader(strings.Join(names, "\n")))
		return resource.Original{Copy: digest}, err
	}

	automatic, err := m.isAutomatic(ctx, db, s)
	if err != nil {
		return resource.Original{}, err
	}

	// Replaced tells Restore that the declaration pins or removes the installed package, so its version has to be
	// restored. If s is another package that merely provides the name id, only some package managers remove it.
	removed := w.removes() && (m.removesProviders(w) || s.name == m.canonical(db, id))
	return resource.Found(original{
		Version:   s.version,
		Held:      db.isHeld(s.name),
		Replaced:  w.Version != "" || removed,
		Automatic: automatic,
	})
}

// Restore implements resource.Restorer. A package that existed before stays, unless it is purged. A package that the
// agent added is removed, together with the dependencies that came with it and that nothing needs any more. If that
// would take other packages along, the package stays, and purging it is an error.
//
// The agent calls it when no application declares the package any more. r.Change is the set of steps that this removal
// is part of.
func (c *Type) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	m, _, err := c.want(id, nil)
	if err != nil {
		return resource.Plan{}, err
	}

	if stream, ok := m.stream(id); ok {
		return stream.restore(r)
	}

	if !r.Added && !r.Purge {
		plan, err := c.planOriginal(ctx, m, id, r)
		if err != nil {
			return plan, err
		}

		return m.withOriginalMark(ctx, id, r, plan)
	}

	plan := resource.Plan{Effect: resource.Removed}
	w := Want{Package: resourcetype.Package{Ensure: resource.Absent}, uninstalls: true}

	if r.Purge {
		plan.Detail = "with its configuration, and any data that the package deletes when it is purged"
		w.Ensure = Purged
	}

	// The application set the hold, so the removal may lift it. A batch can't.
	plan.Want = json.RawMessage(`{"ensure":"` + w.Ensure + `"}`)
	if r.Declares("hold") {
		w.Hold = new(bool)
		plan.Want = nil
	}

	// All unwanted packages of the change share one simulation.
	cached, err := r.Change.Once("packages", func() (any, error) {
		return m.planRemoval(ctx, w, r.Change.Unwanted(c.Name()))
	})
	if err != nil {
		return plan, fmt.Errorf("package %s: %w", id, err)
	}

	combined := cached.(*removal)

	// The package is already gone.
	if !slices.Contains(combined.ids, id) {
		return resource.Plan{Effect: resource.Missing}, nil
	}

	// The shared simulation is not exact if it failed, removes other packages too, or removes one that is held or still
	// declared. Simulate this package alone to see whether it is the cause. errShared means that another application
	// declares it.
	var removedAlong []string
	if !combined.exact {
		if removedAlong, err = m.removedWith(ctx, id, w); errors.Is(err, errShared) {
			return resource.Plan{Effect: resource.Stays, Detail: err.Error()}, nil
		} else if needed, ok := errors.AsType[*collateralError](err); ok && !r.Purge {
			// Other packages depend on this one, such as its replacement or another application's. Failing would make
			// it impossible to remove the application, or to revert the commit that added it.
			plan = resource.InUse("it is needed by " + needed.others)
			plan.Do = func(ctx context.Context) error { return m.setAutomatic(ctx, id, true) }
			return plan, nil
		} else if err != nil {
			return plan, fmt.Errorf("package %s: %w", id, err)
		}
	}

	// Each unused dependency is removed with exactly one of the packages. plan.Also lists everything that goes with this
	// one, except packages that have their own step.
	dependencies := combined.claim(id, r)
	plan.Also = without(append(without(removedAlong, dependencies), dependencies...), combined.ids)
	plan.Do = func(ctx context.Context) error {
		if _, err := c.apply(ctx, m, id, w); err != nil {
			return err
		}

		return m.removeDependencies(ctx, transaction{remove: dependencies, purge: r.Purge}, combined)
	}

	return plan, nil
}

// planOriginal plans the release of a package that existed before. It reverts only what an application declared:
// absence, a version or a hold. Ordinary upgrades stay. If the original version is no longer available, an installed
// package keeps its version, and a removed one is reinstalled in the version that is available.
func (c *Type) planOriginal(
	ctx context.Context, m manager, id string, r resource.Release,
) (resource.Plan, error) {
	var old original
	if err := r.Decode(&old); err != nil || (!old.Replaced && !r.Declares("hold")) {
		return resource.Unchanged(), err
	}

	db, pkg, err := m.find(ctx, id)
	if err != nil || (!pkg.present() && !old.Replaced) {
		return resource.Plan{Effect: resource.Missing}, err
	}

	plan := resource.Unchanged()
	want := resource.State{}
	var changes []string

	// Replaced means that the application declared a version, or declared the package absent.
	if old.Replaced && pkg.version != old.Version {
		switch available, err := m.versions(ctx, pkg.name); {
		case err != nil:
			return plan, err
		case slices.Contains(available, old.Version):
			want["version"] = old.Version
			changes = []string{"version " + old.Version}
		case pkg.present():
			plan.Detail += ", in version " + old.Version + ", which is no longer available"
		case len(available) == 0:
			return resource.Plan{Effect: resource.Missing, Detail: "the machine's package sources no longer have it"}, nil
		default:
			changes = []string{"the available version"}
		}
	}

	if r.Declares("hold") {
		want["hold"] = old.Held
		if db.isHeld(pkg.name) != old.Held {
			changes = append(changes, "hold")
		}
	}

	if len(changes) == 0 {
		return plan, nil
	}

	return resource.Plan{
		Effect: resource.Restored,
		Detail: strings.Join(changes, ", "),
		Do:     resource.Applying(c, id, want),
	}, nil
}

// withOriginalMark extends the plan for a package that stays, so that it is marked as a dependency again if it was one.
func (m manager) withOriginalMark(
	ctx context.Context, id string, r resource.Release, plan resource.Plan,
) (resource.Plan, error) {
	var old original
	if err := r.Decode(&old); err != nil || !old.Automatic || plan.Effect.Gone() {
		return plan, err
	}

	restore := plan.Do
	if restore == nil {
		db, pkg, err := m.find(ctx, id)
		if err != nil || !pkg.installed() {
			return plan, err
		}

		if automatic, err := m.isAutomatic(ctx, db, pkg); err != nil || automatic {
			return plan, err
		}

		plan = resource.Plan{Effect: resource.Restored}
		restore = func(context.Context) error { return nil }
	}

	plan.Detail = strings.TrimPrefix(plan.Detail+", its mark as a dependency", ", ")
	plan.Do = func(ctx context.Context) error {
		if err := restore(ctx); err != nil {
			return err
		}

		return m.setAutomatic(ctx, id, true)
	}

	return plan, nil
}

// removal is the simulated removal of all unwanted packages of a change. Simulating each package separately would make
// a dry run too slow.
type removal struct {
	ids     []string          // of the packages that are still to be removed
	names   []string          // the same, as the database has them
	exact   bool              // these ids go and nothing else, and none is on hold
	unused  []string          // their dependencies that nothing else needs
	claimed map[string]string // id with which an unused dependency goes

	postponed []string // claimed dependencies that a package on hold still needs
}

// planRemoval simulates the removal of all unwanted packages at once. It finds out which of them still have to be
// removed, whether that would affect anything else, and which dependencies would become unused. A failed simulation is
// not an error here, because Restore then simulates each package alone and reports the one that is refused.
func (m manager) planRemoval(ctx context.Context, w Want, unwanted []string) (*removal, error) {
	result := &removal{claimed: map[string]string{}}
	db, err := m.read(ctx)
	if err != nil {
		return nil, err
	}

	for _, id := range unwanted {
		if _, ok := m.stream(id); ok {
			continue
		}

		d, err := m.compare(ctx, id, w)
		s, statusErr := m.status(ctx, db, id)
		if err = errors.Join(err, statusErr); err != nil {
			return nil, err
		}

		// w asks for absence, so a difference means that the package is still there.
		if !d.Empty() {
			result.ids = append(result.ids, id)
			result.names = append(result.names, s.name)
		}
	}

	_, declared, err := m.peers(ctx, db, "", w)
	if err != nil || len(result.names) == 0 {
		return result, err
	}

	removed, err := m.simulate(ctx, transaction{remove: result.names})
	if err != nil {
		return result, nil //nolint:nilerr // result.exact stays false, so Restore reports it for the refused package
	}

	// The removal is exact if it takes only the unwanted packages, and none of them is declared elsewhere or on hold.
	result.exact = len(without(removed, without(result.ids, declared))) == 0 && !slices.ContainsFunc(removed, db.isHeld)
	dependencies, err := m.dependencies(ctx, result.names)

	// Look for unused dependencies only if the removal takes nothing but the packages and their undeclared dependencies.
	if err != nil || len(dependencies) == 0 ||
		len(without(removed, without(slices.Concat(result.names, dependencies), declared))) > 0 {
		return result, err
	}

	// If this simulation fails, nothing counts as unneeded and the dependencies stay.
	unneeded, _ := m.simulate(ctx, transaction{remove: result.names, orphans: true})

	// result.unused gets the dependencies that become unneeded, except those that are removed anyway, are still declared
	// by an application, or are on hold.
	result.unused = without(dependencies, slices.Concat(without(dependencies, unneeded), result.names, declared))
	result.unused = slices.DeleteFunc(result.unused, db.isHeld)

	// Some packages stay although the package manager considers them unneeded, such as one that came as a dependency and
	// is now declared by an application. Their own dependencies must stay too.
	if others := without(unneeded, slices.Concat(result.names, result.unused)); len(others) > 0 {
		dependencies, err = m.dependencies(ctx, others)
		result.unused = without(result.unused, dependencies)
	}

	return result, err
}

// claim returns the unused dependencies that were installed after id was recorded, and assigns them to id. Each
// dependency is removed with only one package, so it skips dependencies that another package has claimed.
func (all *removal) claim(id string, r resource.Release) (brought []string) {
	before, err := r.Copies.Copy(r.Copy)
	if err != nil { // the package was there, or its record is damaged
		return nil
	}

	for _, name := range without(all.unused, strings.Fields(string(before))) {
		if by := all.claimed[name]; by == "" || by == id {
			all.claimed[name] = id
			brought = append(brought, name)
		}
	}

	return brought
}

// removedWith simulates the removal of one package. It returns all packages that would be removed, or the reason why
// that is refused.
func (m manager) removedWith(ctx context.Context, id string, w Want) ([]string, error) {
	if d, err := m.compare(ctx, id, w); err != nil || d.Empty() { // it went with an earlier one
		return nil, err
	}

	t, err := m.plan(ctx, id, w)
	return t.removed, err
}

// removeDependencies removes the unused dependencies in t that are still installed. It simulates first, and silently
// does nothing if the removal would take along a package that the change does not remove anyway.
func (m manager) removeDependencies(ctx context.Context, t transaction, all *removal) error {
	db, err := m.read(ctx)
	t.remove = db.removable(slices.Concat(t.remove, all.postponed), t.purge) // some have gone with the package
	all.postponed = nil
	if err != nil || len(t.remove) == 0 {
		return err
	}

	if _, t.declared, err = m.peers(ctx, db, "", Want{}); err != nil {
		return err
	}

	t.removed, err = m.simulate(ctx, t)
	others := slices.DeleteFunc(without(t.removed, all.names), func(name string) bool { return all.claimed[name] != "" })
	if err != nil || len(others) > 0 {
		return err
	}

	// Packages that were installed together claim each other's dependencies. Only a package's own step knows whether its
	// hold may be lifted.
	if slices.ContainsFunc(t.removed, db.isHeld) {
		all.postponed = t.remove
		return nil
	}

	if err := m.commit(ctx, t); err != nil {
		return fmt.Errorf("remove the dependencies that the package brought: %w", err)
	}

	return nil
}
