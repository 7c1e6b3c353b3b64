package packages

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/collection/patch"
	"github.com/muster-hq/muster/internal/collection/pkgname"
	"github.com/muster-hq/muster/internal/collection/version"
)

// updater is a provider that knows which updates are for security. keep is installed packages that must stay in their
// versions.
type updater interface {
	// offers returns the newer versions in the index, by name. It needs no network.
	offers(ctx context.Context, installed map[string]status, keep []status) (map[string]offer, error)
	// simulateUpgrades returns the versions that commitUpgrades would install, by name, and the packages that it would
	// remove.
	simulateUpgrades(
		ctx context.Context, upgrades []patch.Upgrade, keep []status,
	) (installed map[string]string, removed []string, err error)
	commitUpgrades(ctx context.Context, upgrades []patch.Upgrade, keep []status) error
}

// offer is the version to which a package would be upgraded.
type offer struct {
	version  string
	security bool
	held     string   // patch.Phased, patch.KeptBack or ""
	allowed  []string // versions that the machine's preferences allow; nil: all in the index
}

// Declared has the attributes of the packages that applications declare, by id.
type Declared = map[string]json.RawMessage

// survey holds a machine's installed packages and their available updates.
type survey struct {
	manager
	updater
	db        database
	installed map[string]status
	pinned    []status
	offered   map[string]offer
}

func (c *Collection) updater() (survey, error) {
	m, err := c.manager()
	u, ok := m.provider.(updater)
	if err == nil && !ok {
		err = fmt.Errorf("%s does not say which updates are for security: patching needs apt, dnf or zypper", m.name)
	}

	return survey{manager: m, updater: u}, err
}

// readInstalled reads the package database into s. If several versions of a kernel are installed, it keeps the newest.
func (s *survey) readInstalled(ctx context.Context) (err error) {
	s.db, err = s.read(ctx)
	s.installed = map[string]status{}
	for _, p := range s.db.packages {
		if p.present() {
			s.installed[p.name] = p
		}
	}

	return err
}

// readOffers reads the installed packages and their available updates into s. Packages for which an application
// declares a version count as pinned.
func (s *survey) readOffers(ctx context.Context, declared Declared) (err error) {
	if err := s.readInstalled(ctx); err != nil {
		return err
	}

	for _, id := range slices.Sorted(maps.Keys(declared)) {
		var w Want
		if p, ok := s.installed[s.canonical(s.db, id)]; ok && json.Unmarshal(declared[id], &w) == nil && w.Version != "" {
			s.pinned = append(s.pinned, p)
		}
	}

	s.offered, err = s.offers(ctx, s.installed, s.pinned)
	return err
}

// holdReason returns why a package must not change, or "".
func (s *survey) holdReason(name string) string {
	switch {
	case slices.ContainsFunc(s.pinned, func(p status) bool { return p.name == name }):
		return patch.Pinned
	case s.db.isHeld(name):
		return patch.Hold
	}

	return s.offered[name].held
}

// order compares two complete versions.
func (s *survey) order(a, b string) int {
	if s.name == pkgname.Apt {
		return version.Debian(a, b)
	}

	return compareComplete(a, b)
}

// compareComplete compares two versions of rpm. A missing epoch is 0.
func compareComplete(a, b string) int {
	if !strings.Contains(b, ":") {
		b = "0:" + b
	}

	return compareVersions(a, b)
}

// exclusively runs f while no other change of packages runs.
func (c *Collection) exclusively(ctx context.Context, m manager, f func() error) error {
	select {
	case c.changing <- struct{}{}:
		defer func() { <-c.changing }()
	case <-ctx.Done():
		return fmt.Errorf("wait for another change of packages: %w", ctx.Err())
	}

	if err := pkgmgr.Wait(ctx, m.sys, m.name, m.lockWait); err != nil {
		return err
	}

	return f()
}

// Refresh fetches the package index. One repository that cannot be read is an error.
func (c *Collection) Refresh(ctx context.Context) error {
	s, err := c.updater()
	if err != nil {
		return err
	}

	return c.exclusively(ctx, s.manager, func() error { return s.refresh(ctx) })
}

// Updates returns the installed packages that have a newer version in the package index, sorted by name. It does not
// refresh the index. A package that declared pins to a version is marked as held.
func (c *Collection) Updates(ctx context.Context, declared Declared) (all []patch.Update, err error) {
	s, err := c.updater()
	if err == nil {
		err = c.exclusively(ctx, s.manager, func() error { return s.readOffers(ctx, declared) })
	}

	if err != nil {
		return nil, err
	}

	for _, name := range slices.Sorted(maps.Keys(s.offered)) {
		if p, ok := s.installed[name]; ok && s.order(s.offered[name].version, p.version) > 0 {
			all = append(all, patch.Update{
				Name:      name,
				Installed: p.version,
				Offered:   s.offered[name].version,
				Security:  s.offered[name].security,
				Held:      s.holdReason(name),
			})
		}
	}

	return all, nil
}

// Upgrade upgrades installed packages to the wanted versions from the machine's repositories, along with the
// dependencies they need. It refuses to install a wanted package that is missing, to downgrade or remove a package, and
// to change one that is on hold or pinned by an application.
//
// It calls begin with the expected changes before it changes anything. It returns the versions of the wanted packages
// and of all that changed, even if the package manager failed.
func (c *Collection) Upgrade(
	ctx context.Context, wanted []patch.Upgrade, declared Declared, begin func([]patch.Upgrade) error,
) (done []patch.Upgrade, err error) {
	survey, err := c.updater()
	if err != nil {
		return nil, err
	}

	err = c.exclusively(ctx, survey.manager, func() error {
		if err := survey.readOffers(ctx, declared); err != nil {
			return err
		}

		todo, expected, err := survey.planUpgrades(ctx, wanted)
		if err != nil {
			return err
		}

		before := survey.installed
		if len(todo) > 0 {
			if err := begin(expected); err != nil {
				return err
			}

			err = survey.commitUpgrades(ctx, todo, survey.pinned)

			// Read the result even if the upgrade failed or ctx has ended, so that the caller learns what did change.
			if readErr := survey.readInstalled(context.WithoutCancel(ctx)); readErr != nil {
				return errors.Join(err, readErr)
			}
		}

		done = survey.differences(before, wanted)
		if err != nil {
			return err
		}

		return survey.verifyUpgrades(todo)
	})

	return done, err
}

// planUpgrades returns the wanted upgrades that are still to be done, and every change that a simulation expects for
// them, including dependencies. It returns an error if an upgrade is no longer offered, or if the simulation would
// remove or downgrade a package or change one that is held.
func (s *survey) planUpgrades(ctx context.Context, wanted []patch.Upgrade) (todo, expected []patch.Upgrade, err error) {
	for _, upgrade := range wanted {
		pkg, ok := s.installed[upgrade.Name]
		switch {
		case !ok:
			return nil, nil, fmt.Errorf("package %s is not installed, and patching only upgrades", upgrade.Name)
		case s.order(pkg.version, upgrade.After) > 0, pkg.version == upgrade.After && pkg.installed():
			// something else has upgraded it
			continue
		// A package that has the version but is only partly installed needs no offer, and is upgraded again.
		case pkg.version != upgrade.After:
			if err := s.checkOffered(ctx, upgrade); err != nil {
				return nil, nil, err
			}
		}

		todo = append(todo, upgrade)
	}

	if len(todo) == 0 {
		return nil, nil, nil
	}

	versions, removed, err := s.simulateUpgrades(ctx, todo, s.pinned)
	if err != nil {
		return nil, nil, err
	}

	if len(removed) > 0 {
		return nil, nil, fmt.Errorf("these updates would remove %s, and patching removes nothing",
			strings.Join(removed, ", "))
	}

	for _, name := range slices.Sorted(maps.Keys(versions)) {
		pkg, ok := s.installed[name]
		switch {
		// The version stays, so the checks below do not apply.
		case pkg.version == versions[name]:
		case ok && s.order(versions[name], pkg.version) < 0:
			return nil, nil, fmt.Errorf("these updates would downgrade %s, and patching only upgrades", name)
		case s.holdReason(name) == patch.Hold || s.holdReason(name) == patch.Pinned:
			return nil, nil, fmt.Errorf("these updates would change %s, which is held (%s)", name, s.holdReason(name))
		}

		expected = append(expected, patch.Upgrade{Name: name, Before: pkg.version, After: versions[name]})
	}

	return todo, expected, nil
}

// checkOffered returns an error if the package is held, or if the machine's own repositories and preferences do not
// offer the version u.After. An older version than the newest offer is accepted if it is still available.
func (s *survey) checkOffered(ctx context.Context, u patch.Upgrade) (err error) {
	o, ok := s.offered[u.Name]
	if why := s.holdReason(u.Name); why != "" {
		return fmt.Errorf("package %s is held (%s): patch again for a new plan, which leaves it alone", u.Name, why)
	}

	if ok && o.version != u.After && o.allowed == nil {
		if o.allowed, err = s.versions(ctx, u.Name); err != nil {
			return err
		}
	}

	if !ok || (o.version != u.After && (s.order(u.After, o.version) > 0 || !slices.Contains(o.allowed, u.After))) {
		return fmt.Errorf("the machine's repositories no longer offer version %s of %s: patch again for a new plan",
			u.After, u.Name)
	}

	return nil
}

// differences returns the wanted packages, and those that have changed since before.
func (s *survey) differences(before map[string]status, wanted []patch.Upgrade) (all []patch.Upgrade) {
	for _, name := range slices.Sorted(maps.Keys(s.installed)) {
		u := patch.Upgrade{Name: name, Before: before[name].version, After: s.installed[name].version}
		if u.Before != u.After || slices.ContainsFunc(wanted, func(w patch.Upgrade) bool { return w.Name == name }) {
			all = append(all, u)
		}
	}

	return all
}

func (s *survey) verifyUpgrades(upgrades []patch.Upgrade) error {
	for _, u := range upgrades {
		if p := s.installed[u.Name]; !p.installed() || p.version != u.After {
			return fmt.Errorf("%s ended without an error, but %s is %s in version %s instead of %s",
				s.name, u.Name, cmp.Or(p.state, notInstalled), p.version, u.After)
		}
	}

	return nil
}
