package packages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/internal/collection/pkgname"
)

// errShared says that a package is not removed because an application declares it under another name.
var errShared = errors.New("another application declares the package")

// plan returns the transaction that makes a package as wanted. It simulates it, and returns an error if it would remove
// a package that nobody asked to remove, or change one that somebody else has put on hold.
func (m manager) plan(ctx context.Context, id string, w Want) (t transaction, err error) {
	db, s, err := m.find(ctx, id)
	if err != nil {
		return t, err
	}

	asked, kept, err := m.peers(ctx, db, id, w)
	switch {
	case err != nil:
		return t, err
	case w.removes() && slices.Contains(kept, s.name):
		return t, errShared
	case db.held(s.name) && w.Hold == nil:
		return t, heldError(m.name, s.name)
	case w.removes():
		t = transaction{remove: []string{s.name}, purge: w.Ensure == Purged}
		asked = append(asked, s.name)
	case db.held(s.name): // a dry run: the simulation would fail because of the hold that Apply ends first
		return m.findAvailable(ctx, s, w.Version)
	default:
		if t, err = m.findAvailable(ctx, s, w.Version); err != nil {
			return t, err
		}
	}

	t.kept = kept
	if t.removed, err = m.simulate(ctx, t); err != nil {
		return t, err
	}

	for _, name := range without(t.removed, asked) {
		if db.held(name) {
			return t, heldError(m.name, name)
		}
	}

	roots := asked
	if m.name != pkgname.Apt { // only packages that need each other go together
		roots = t.remove
	}

	if len(roots) > 0 && len(without(t.removed, asked)) > 0 {
		dependencies, err := m.dependencies(ctx, roots)
		if r, ok := m.provider.(recommender); ok && err == nil && len(dependencies) > 0 {
			dependencies, err = r.automatic(ctx, dependencies)
		}

		if err != nil {
			return t, err
		}

		asked = append(asked, dependencies...)
	}

	if others := without(t.removed, without(asked, kept)); len(others) > 0 {
		verb := "installing"
		advice := "choose a package or version without this conflict"
		if w.removes() {
			verb = "removing"
			advice = "keep this package"
		}

		return t, &collateralError{verb, strings.Join(others, ", "), advice}
	}

	return t, nil
}

// collateralError says that a change would remove packages that nobody asked to remove.
type collateralError struct{ verb, others, advice string }

// Error implements error.
func (e *collateralError) Error() string {
	return fmt.Sprintf("%s it would also remove %s; remove that first if it is not needed, or %s",
		e.verb, e.others, e.advice)
}

// findAvailable returns the transaction that installs a package, or the only provider of a virtual one. It returns an
// error unless the package index has it, in the stated version if any: the tools would guess.
func (m manager) findAvailable(ctx context.Context, s status, stated string) (transaction, error) {
	t := transaction{install: s.name, from: s}
	have, err := m.versions(ctx, s.name)
	if err != nil || (stated == "" && (len(have) > 0 || s.present())) {
		return t, err
	}

	if len(have) > 0 {
		matching := slices.DeleteFunc(slices.Clone(have), func(v string) bool { return !m.matches(stated, v) })
		if len(matching) == 0 {
			return t, &notAvailableError{fmt.Sprintf("the machine's package sources do not have version %s; they have %s",
				stated, strings.Join(have, ", "))}
		}

		t.version = slices.MaxFunc(matching, compareVersions)
		return t, nil
	}

	providers, err := m.providers(ctx, s.name)
	switch {
	case err != nil:
		return t, err
	case len(providers) == 0:
		return t, &notAvailableError{"it does not exist in the machine's package sources; " +
			"check the name and the architecture, or add the repository that has it"}
	case len(providers) > 1 || stated != "":
		return t, fmt.Errorf("it is a virtual package; name one of its providers instead: %s", strings.Join(providers, ", "))
	}

	t.install = providers[0]
	return t, nil
}

// change installs or removes a package.
func (m manager) change(ctx context.Context, id string, w Want) error {
	t, err := m.plan(ctx, id, w)
	if err != nil {
		return err
	}

	return m.withoutHolds(ctx, t.removed, func() error { return m.commit(ctx, t) })
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}

// peers returns the names of the other packages that the change removes, and of those that must stay.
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
	err := m.change(ctx, id, w)
	if !notAvailable(err) {
		return err
	}

	updateErr := m.refresh(ctx)
	if err = m.change(ctx, id, w); notAvailable(err) && updateErr != nil {
		return fmt.Errorf("%w; fetching the list of packages failed too: %w", err, updateErr)
	}

	return err
}

// notAvailableError says that the package index lacks a package or a version, or names a file that cannot be fetched.
type notAvailableError struct{ text string }

// Error implements error.
func (e *notAvailableError) Error() string { return e.text }

func notAvailable(err error) bool {
	var missing *notAvailableError
	return errors.As(err, &missing)
}
