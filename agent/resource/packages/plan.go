package packages

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// errShared says that a package is not removed because an application declares it under another name.
var errShared = errors.New("another application declares the package")

// plan returns the transaction that brings a package into the desired state, after simulating it. It returns an error
// if the transaction would remove a package that nobody asked to remove, or change one that somebody else has put on
// hold. It returns errShared if the package should be removed but another application declares it.
func (m manager) plan(ctx context.Context, id string, w Want) (t transaction, err error) {
	db, pkg, err := m.find(ctx, id)
	if err != nil {
		return t, err
	}

	// requested lists the other packages that this change removes, and declared the ones that applications still need.
	requested, declared, err := m.peers(ctx, db, id, w)
	switch {
	case err != nil:
		return t, err
	case w.removes() && slices.Contains(declared, pkg.name):
		return t, errShared
	// The package is on hold (the package manager must not change it), but the application does not declare "hold". So
	// somebody else has set it, and the agent respects that.
	case db.isHeld(pkg.name) && w.Hold == nil:
		return t, heldError(m.name, pkg.name)
	case w.removes():
		t = transaction{remove: []string{pkg.name}, purge: w.Ensure == Purged}
		requested = append(requested, pkg.name)
	case db.isHeld(pkg.name):
		// Only a dry run gets here, because Apply lifts the hold first. The hold would make the simulation fail.
		return m.findAvailable(ctx, pkg, w.Version)
	default:
		if t, err = m.findAvailable(ctx, pkg, w.Version); err != nil {
			return t, err
		}
	}

	t.declared = declared
	t.broken = db.incomplete()
	if t.removed, err = m.simulate(ctx, t); err != nil {
		return t, err
	}

	return t, m.checkCollateral(ctx, db, t, w, requested)
}

// checkCollateral returns an error if the simulated transaction t removes more than it may. It may remove the requested
// packages and their dependencies, but not a package that an application declares, nor a dependency that is on hold.
func (m manager) checkCollateral(ctx context.Context, db database, t transaction, w Want, requested []string) error {
	additional := without(t.removed, requested)
	if i := slices.IndexFunc(additional, db.isHeld); i >= 0 {
		return heldError(m.name, additional[i])
	}

	// roots are the packages whose automatically installed dependencies may go too. With apt, these are all that the
	// change removes. The other managers remove only packages that depend on each other, so only this transaction's count.
	roots := requested
	if m.name != pkgname.Apt {
		roots = t.remove
	}

	allowed := requested
	if len(roots) > 0 && len(additional) > 0 {
		dependencies, err := m.automaticDependencies(ctx, roots)
		if err != nil {
			return err
		}

		allowed = slices.Concat(requested, dependencies)
	}

	forbidden := strings.Join(without(t.removed, without(allowed, t.declared)), ", ")
	switch {
	case forbidden == "":
		return nil
	case w.removes():
		return &collateralError{"removing", forbidden, "keep this package"}
	}

	return &collateralError{"installing", forbidden, "choose a package or version without this conflict"}
}

// automaticDependencies returns the dependencies of the named packages. If the provider counts recommended packages as
// dependencies, it omits the ones that a person installed on purpose.
func (m manager) automaticDependencies(ctx context.Context, names []string) ([]string, error) {
	dependencies, err := m.dependencies(ctx, names)
	if r, ok := m.provider.(recommender); ok && err == nil && len(dependencies) > 0 {
		return r.automatic(ctx, dependencies)
	}

	return dependencies, err
}

// collateralError says that a change would remove packages that nobody asked to remove.
type collateralError struct{ verb, others, advice string }

// Error implements error.
func (e *collateralError) Error() string {
	return fmt.Sprintf("%s it would also remove %s; remove that first if it is not needed, or %s",
		e.verb, e.others, e.advice)
}

// findAvailable returns the transaction that installs the package s. If a version is declared, it picks the newest one
// that matches. For a virtual package it installs the only provider. It returns a *notAvailableError if the index lacks
// the package or the version, because the tools would otherwise guess what was meant.
func (m manager) findAvailable(ctx context.Context, s status, declared string) (transaction, error) {
	available, err := m.versions(ctx, s.name)
	if err != nil {
		return transaction{}, err
	}

	return m.chooseVersion(ctx, s, declared, available)
}

// chooseVersion is findAvailable for a caller that knows the package's versions in the index.
func (m manager) chooseVersion(
	ctx context.Context, s status, declared string, available []string,
) (transaction, error) {
	t := transaction{install: s.name, from: s}
	if declared == "" && (len(available) > 0 || s.present()) {
		return t, nil
	}

	if len(available) > 0 {
		matching := slices.DeleteFunc(slices.Clone(available), func(v string) bool { return !m.matches(declared, v) })
		if len(matching) == 0 {
			return t, &notAvailableError{fmt.Sprintf("the machine's package sources do not have version %s; they have %s",
				declared, strings.Join(available, ", "))}
		}

		t.version = slices.MaxFunc(matching, compareVersions)
		return t, nil
	}

	// The index has no version of this name, so it may be a virtual package.
	providers, err := m.providers(ctx, s.name)
	switch {
	case err != nil:
		return t, err
	case len(providers) == 0:
		return t, &notAvailableError{"it does not exist in the machine's package sources; " +
			"check the name and the architecture, or add the repository that has it"}
	case len(providers) > 1 || declared != "":
		return t, fmt.Errorf("it is a virtual package; name one of its providers instead: %s", strings.Join(providers, ", "))
	}

	t.install = providers[0]
	return t, nil
}

// change installs or removes a package, or switches the stream of a module.
func (m manager) change(ctx context.Context, id string, w Want) error {
	if stream, ok := m.stream(id); ok {
		return stream.set(ctx, stream.wanted(w))
	}

	if isFinal, err := m.installUnsimulated(ctx, id, w); isFinal {
		return err
	}

	t, err := m.plan(ctx, id, w)
	if err != nil {
		return err
	}

	return m.withoutHolds(ctx, t.removed, func() error {
		err := m.commit(ctx, t)
		if err != nil && m.hasSucceededAnyway(ctx, t, id, w) {
			return nil
		}

		return err
	})
}

// needsSimulation reports whether a change must be simulated first. apt itself refuses an installation that would
// remove a package or change one on hold, and its simulation takes about as long as a small installation.
func (m manager) needsSimulation(w Want) bool { return m.name != pkgname.Apt || w.removes() }

// installUnsimulated installs a missing package if that needs no simulation. Unless its result is final, nothing has
// changed, and a simulation has to allow or explain what apt has refused.
func (m manager) installUnsimulated(ctx context.Context, id string, w Want) (isFinal bool, err error) {
	if m.needsSimulation(w) {
		return false, nil
	}

	before, pkg, err := m.find(ctx, id)
	if err != nil || pkg.present() || before.isHeld(pkg.name) || len(before.incomplete()) > 0 {
		return false, err
	}

	t, err := m.findAvailable(ctx, pkg, w.Version)
	if err != nil {
		return true, err
	}

	err = m.commit(ctx, t)
	if err == nil || isNotAvailable(err) || ctx.Err() != nil {
		return true, err
	}

	after, readErr := m.read(ctx)
	return readErr != nil || !reflect.DeepEqual(before, after), err
}

// hasSucceededAnyway reports whether a transaction that ended with an error has done its work, and only packages that
// were already broken are left incomplete. apt and apk report those again in every transaction, which would keep a
// change from ever getting to the step that removes them. rpm and pacman don't remember a failed script.
func (m manager) hasSucceededAnyway(ctx context.Context, t transaction, id string, w Want) bool {
	db, err := m.read(ctx)
	broken := db.incomplete()
	if err != nil || len(broken) == 0 || len(without(broken, t.broken)) > 0 {
		return false
	}

	remaining, err := m.compare(ctx, id, w)
	return err == nil && !needsTransaction(remaining)
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

// peers returns the database names of the other packages that the current change removes, and of the packages that must
// stay because applications declare them.
func (m manager) peers(ctx context.Context, db database, id string, w Want) (removed, kept []string, err error) {
	peers := resource.PeersFrom(ctx)
	for _, peer := range without(slices.Concat(peers.Removed, peers.Declared), []string{id}) {
		s, err := m.status(ctx, db, peer)
		if err != nil {
			return nil, nil, err
		}

		if !slices.Contains(peers.Removed, peer) {
			kept = append(kept, s.name)
		} else if m.removesProviders(w) || s.name == m.canonical(db, peer) {
			removed = append(removed, s.name)
		}
	}

	return removed, kept, nil
}

// changeOrUpdate is change, repeated with a new package index if the index seems outdated. A source that cannot be
// updated matters only if no other source has the package.
func (m manager) changeOrUpdate(ctx context.Context, id string, w Want) error {
	// If the last installation has failed halfway, the sources may have a corrected version by now.
	if _, pkg, err := m.find(ctx, id); err == nil && pkg.incomplete() && !w.removes() {
		_ = m.refresh(ctx) // the known version may work too
	}

	err := m.change(ctx, id, w)
	if !isNotAvailable(err) {
		return err
	}

	updateErr := m.refresh(ctx)
	if err = m.change(ctx, id, w); isNotAvailable(err) && updateErr != nil {
		return fmt.Errorf("%w; fetching the list of packages failed too: %w", err, resource.DownloadError(updateErr))
	}

	return err
}

// notAvailableError says that the package index lacks a package or a version, or names a file that cannot be fetched.
type notAvailableError struct{ text string }

// Error implements error.
func (e *notAvailableError) Error() string { return e.text }

func isNotAvailable(err error) bool {
	return errors.As(err, new(*notAvailableError))
}
