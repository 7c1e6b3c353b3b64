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
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
	"github.com/muster-hq/muster/internal/resourcetype/version"
	"github.com/muster-hq/muster/internal/slicesx"
)

// updater is a provider that knows which updates are for security. keep is installed packages that must stay in their
// versions.
type updater interface {
	// offers returns the newer versions in the index, by name. It needs no network.
	offers(ctx context.Context, installed map[string]status, keep []status) (map[string]offer, error)
	// unclassifiedReason returns why the index doesn't say which updates are for security, or "" if it does.
	unclassifiedReason(ctx context.Context) (string, error)
	// simulateUpgrades returns what commitUpgrades would do.
	simulateUpgrades(ctx context.Context, upgrades []patch.Upgrade, keep []status) (simulation, error)
	// commitUpgrades installs the version After of each package Name.
	commitUpgrades(ctx context.Context, upgrades []patch.Upgrade, keep []status) error
}

// finisher is an updater whose packages can be partly installed.
type finisher interface {
	// finish completes the installation of such packages.
	finish(ctx context.Context, unfinished []status) error
}

// simulation is the transaction that a package manager proposes.
type simulation struct {
	installed map[string]string // versions by name
	removed   []string          // including the replaced packages
	// successors has the sorted names of the packages that replace ("obsolete") a removed package.
	successors map[string][]string
}

// successorsOf returns the installations that replace a package.
func (s simulation) successorsOf(name string) (all []patch.Upgrade) {
	for _, successor := range s.successors[name] {
		all = append(all, patch.Upgrade{Name: successor, After: s.installed[successor]})
	}

	return all
}

// offer is the version to which a package would be upgraded, or the packages that would replace it.
type offer struct {
	version    string          // may be "" if there are successors
	successors []patch.Upgrade // only with Name and After
	security   bool
	held       string   // patch.Phased, patch.KeptBack or ""
	allowed    []string // versions that the machine's preferences allow; nil: all in the index
}

// Declared has the attributes of the packages that applications declare, by id.
type Declared = map[string]json.RawMessage

// survey holds a machine's installed packages and their available updates.
type survey struct {
	manager
	updater
	db        database
	installed map[string]status
	declared  []string // installed packages that applications declare
	pinned    []status
	blocked   []status // successors of the packages that must stay; only their names are set
	offered   map[string]offer
}

func (c *Type) updater() (survey, error) {
	m, err := c.manager()
	if err != nil {
		return survey{}, err
	}

	u, ok := m.provider.(updater)
	if !ok {
		return survey{}, fmt.Errorf(
			"%s does not say which updates are for security: patching needs apt, dnf or zypper", m.name)
	}

	return survey{manager: m, updater: u}, nil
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

// unfinished returns the packages that are only partly installed.
func (s *survey) unfinished() []status {
	return slices.DeleteFunc(slices.Clone(s.db.packages), func(p status) bool { return !p.incomplete() })
}

// kept returns the packages that an upgrade must not touch, apart from the holds that the package manager knows.
func (s *survey) kept() []status { return slices.Concat(s.pinned, s.blocked) }

// readOffers reads the installed packages and their available updates into s. Packages for which an application
// declares a version count as pinned.
func (s *survey) readOffers(ctx context.Context, declared Declared) (err error) {
	if err := s.readInstalled(ctx); err != nil {
		return err
	}

	for _, id := range slices.Sorted(maps.Keys(declared)) {
		var w Want
		p, ok := s.installed[s.canonical(s.db, id)]
		if !ok || json.Unmarshal(declared[id], &w) != nil || w.removes() {
			continue
		}

		s.declared = append(s.declared, p.name)
		if w.Version != "" {
			s.pinned = append(s.pinned, p)
		}
	}

	if s.offered, err = s.offers(ctx, s.installed, s.kept()); err != nil {
		return err
	}

	return s.blockSuccessors(ctx)
}

// blockSuccessors keeps back the updates that would replace a package which must stay. dnf would install them, because
// excluding a package doesn't protect it from its successor.
func (s *survey) blockSuccessors(ctx context.Context) error {
	for name, o := range s.offered {
		if len(o.successors) == 0 {
			continue
		}

		why, err := s.stayReason(ctx, name, o.successors)
		if err != nil {
			return err
		}

		if why == "" {
			continue
		}

		for _, successor := range o.successors {
			s.blocked = append(s.blocked, status{name: successor.Name})
		}
	}

	if len(s.blocked) == 0 {
		return nil
	}

	var err error
	s.offered, err = s.offers(ctx, s.installed, s.kept())
	return err
}

// stayReason returns why successors must not replace an installed package, or "". A package that an application
// declares may go only if a successor provides its name, or else the application would install it again.
func (s *survey) stayReason(ctx context.Context, name string, successors []patch.Upgrade) (string, error) {
	if s.isFrozen(name) {
		return "is held (" + s.holdReason(name) + ")", nil
	}

	if !slices.Contains(s.declared, name) {
		return "", nil
	}

	providers, err := s.providers(ctx, name)
	isProvider := func(successor patch.Upgrade) bool { return slices.Contains(providers, successor.Name) }
	if err != nil || slices.ContainsFunc(successors, isProvider) {
		return "", err
	}

	return "an application declares", nil
}

// isFrozen reports whether a person or an application has fixed the version of a package.
func (s *survey) isFrozen(name string) bool {
	why := s.holdReason(name)
	return why == patch.Hold || why == patch.Pinned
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
func (c *Type) exclusively(ctx context.Context, m manager, f func() error) error {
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
func (c *Type) Refresh(ctx context.Context) error {
	s, err := c.updater()
	if err != nil {
		return err
	}

	return c.exclusively(ctx, s.manager, func() error { return s.refresh(ctx) })
}

// Updates returns the installed packages that have a newer version or a successor in the package index, or are only
// partly installed, sorted by name. It does not refresh the index. A package that declared pins to a version is marked
// as held. If there are updates, unclassified says why the index doesn't tell which of them are for security.
func (c *Type) Updates(
	ctx context.Context, declared Declared,
) (all []patch.Update, unclassified string, err error) {
	s, err := c.updater()
	if err != nil {
		return nil, "", err
	}

	err = c.exclusively(ctx, s.manager, func() (err error) {
		if err := s.readOffers(ctx, declared); err != nil || len(s.offered) == 0 {
			return err
		}

		unclassified, err = s.unclassifiedReason(ctx)
		return err
	})
	if err != nil {
		return nil, "", err
	}

	for _, name := range slices.Sorted(maps.Keys(s.installed)) {
		if update := s.update(s.installed[name]); update.IsNewer() || update.Unfinished {
			all = append(all, update)
		}
	}

	return all, unclassified, nil
}

// update returns the update of an installed package. Without an offer, it has the installed version.
func (s *survey) update(p status) patch.Update {
	update := patch.Update{Name: p.name, Installed: p.version, Offered: p.version, Unfinished: p.incomplete()}
	o, ok := s.offered[p.name]
	switch {
	case len(o.successors) > 0:
		update.Successor = o.successors[0].Name
		update.Offered = o.successors[0].After
	case ok && s.order(o.version, p.version) > 0:
		update.Offered = o.version
	default:
		return update
	}

	update.Security = o.security
	update.Held = s.holdReason(p.name)
	return update
}

// CheckFinished waits for other package managers, and returns an error if a package is only partly installed.
func (c *Type) CheckFinished(ctx context.Context) error {
	m, err := c.manager()
	if err != nil {
		return nil //nolint:nilerr // a machine without a package manager has no packages
	}

	s := survey{manager: m}
	return c.exclusively(ctx, m, func() error {
		// Patching couldn't repair the packages of the other managers.
		if _, ok := m.provider.(finisher); !ok {
			return nil
		}

		if err := s.readInstalled(ctx); err != nil {
			return err
		}

		return s.checkFinished()
	})
}

func (s *survey) checkFinished() error {
	const maxNames = 10
	names := slicesx.Map(s.unfinished(), func(p status) string { return p.name + " is " + p.state })

	if len(names) == 0 {
		return nil
	}

	return fmt.Errorf("packages are only partly installed (%s)", strings.Join(names[:min(len(names), maxNames)], ", "))
}

// Upgrade upgrades installed packages to the wanted versions from the machine's repositories, along with the
// dependencies they need, and completes all packages that are only partly installed. It refuses to install a wanted
// package that is missing, to downgrade a package, to remove one that has no successor, and to change one that is on
// hold or pinned by an application.
//
// It calls begin with the expected changes before it changes anything. It returns the versions of the wanted packages
// and of all that changed, even if the package manager failed.
func (c *Type) Upgrade(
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

		todo, err := survey.remainingUpgrades(ctx, wanted)
		if err != nil {
			return err
		}

		expected, err := survey.expectedChanges(ctx, todo)
		if err != nil {
			return err
		}

		before := survey.installed
		if len(todo) > 0 || len(survey.unfinished()) > 0 {
			if err := begin(expected); err != nil {
				return err
			}

			err = survey.install(ctx, todo)
		}

		done = survey.differences(before, wanted, expected)
		return err
	})

	return done, err
}

// install runs the upgrades, and then completes the packages that are only partly installed. The upgrades go first,
// because a newer version may be the repair. Afterward s has the installed packages, even if install fails.
func (s *survey) install(ctx context.Context, todo []patch.Upgrade) error {
	// The caller must learn what did change, also after ctx has ended.
	reread := func(err error) error { return errors.Join(err, s.readInstalled(context.WithoutCancel(ctx))) }
	if len(todo) > 0 {
		if err := reread(s.commitUpgrades(ctx, todo, s.kept())); err != nil {
			return err
		}
	}

	if f, ok := s.provider.(finisher); ok && len(s.unfinished()) > 0 {
		unfinished := s.checkFinished()
		if err := reread(f.finish(ctx, s.unfinished())); err != nil {
			return fmt.Errorf("%w, and can't be completed: %w", unfinished, err)
		}
	}

	if err := s.checkFinished(); err != nil {
		return err
	}

	return s.verifyUpgrades(todo)
}

// remainingUpgrades returns the packages and versions to install for the wanted upgrades that are not done yet. It
// returns an error if one is no longer offered.
func (s *survey) remainingUpgrades(ctx context.Context, wanted []patch.Upgrade) (todo []patch.Upgrade, err error) {
	for _, upgrade := range wanted {
		pkg, ok := s.installed[upgrade.Name]
		_, hasSuccessor := s.installed[upgrade.Successor]
		switch {
		case !ok && hasSuccessor: // something else has replaced it
		case !ok:
			return nil, fmt.Errorf("package %s is not installed, and patching only upgrades", upgrade.Name)
		case upgrade.Successor != "":
			successors, err := s.offeredSuccessors(ctx, upgrade)
			if err != nil {
				return nil, err
			}

			todo = append(todo, successors...)
		case s.order(pkg.version, upgrade.After) < 0:
			if err := s.checkOffered(ctx, upgrade, s.offered[upgrade.Name]); err != nil {
				return nil, err
			}

			todo = append(todo, upgrade)
		}
	}

	return todo, nil
}

// offeredSuccessors returns the packages to install for a replacement. If a package was split, the plan names only the
// first part, and the others are installed too.
func (s *survey) offeredSuccessors(ctx context.Context, u patch.Upgrade) ([]patch.Upgrade, error) {
	if err := s.checkNotHeld(u.Name); err != nil {
		return nil, err
	}

	successors := slices.Clone(s.offered[u.Name].successors)
	i := slices.IndexFunc(successors, func(successor patch.Upgrade) bool { return successor.Name == u.Successor })
	if i < 0 {
		return nil, fmt.Errorf("the machine's repositories no longer replace %s with %s: patch again for a new plan",
			u.Name, u.Successor)
	}

	newest := offer{version: successors[i].After}
	successors[i].After = u.After
	return successors, s.checkOffered(ctx, successors[i], newest)
}

// expectedChanges simulates upgrades, and returns every change that they make, including dependencies and replacements.
// It returns an error if they would remove or downgrade a package, or change one that is held.
func (s *survey) expectedChanges(ctx context.Context, todo []patch.Upgrade) (expected []patch.Upgrade, err error) {
	if len(todo) == 0 {
		return nil, nil
	}

	simulated, err := s.simulateUpgrades(ctx, todo, s.kept())
	if err != nil {
		return nil, err
	}

	if lost := without(simulated.removed, slices.Collect(maps.Keys(simulated.successors))); len(lost) > 0 {
		return nil, fmt.Errorf("these updates would remove %s, and patching removes nothing without a successor",
			strings.Join(lost, ", "))
	}

	for _, name := range simulated.removed {
		successors := simulated.successorsOf(name)
		why, err := s.stayReason(ctx, name, successors)
		if err != nil {
			return nil, err
		}

		if why != "" {
			return nil, fmt.Errorf("these updates would replace %s, which %s", name, why)
		}

		expected = append(expected, patch.Upgrade{
			Name:      name,
			Before:    s.installed[name].version,
			After:     successors[0].After,
			Successor: successors[0].Name,
		})
	}

	for _, name := range slices.Sorted(maps.Keys(simulated.installed)) {
		pkg, ok := s.installed[name]
		after := simulated.installed[name]
		switch {
		case pkg.version == after: // the checks below do not apply
		case ok && s.order(after, pkg.version) < 0:
			return nil, fmt.Errorf("these updates would downgrade %s, and patching only upgrades", name)
		case s.isFrozen(name):
			return nil, fmt.Errorf("these updates would change %s, which is held (%s)", name, s.holdReason(name))
		}

		expected = append(expected, patch.Upgrade{Name: name, Before: pkg.version, After: after})
	}

	return expected, nil
}

func (s *survey) checkNotHeld(name string) error {
	if why := s.holdReason(name); why != "" {
		return fmt.Errorf("package %s is held (%s): patch again for a new plan, which leaves it alone", name, why)
	}

	return nil
}

// checkOffered returns an error if the package is held, or if the machine's own repositories and preferences do not
// offer the version u.After. An older version than the newest offer o is accepted if it is still available.
func (s *survey) checkOffered(ctx context.Context, u patch.Upgrade, o offer) (err error) {
	if err := s.checkNotHeld(u.Name); err != nil || o.version == u.After {
		return err
	}

	if o.version != "" && o.allowed == nil {
		if o.allowed, err = s.versions(ctx, u.Name); err != nil {
			return err
		}
	}

	if !slices.Contains(o.allowed, u.After) || s.order(u.After, o.version) > 0 {
		return fmt.Errorf("the machine's repositories no longer offer version %s of %s: patch again for a new plan",
			u.After, u.Name)
	}

	return nil
}

// differences returns the wanted packages, those that have changed since before, and those that are unfinished.
// expected says which packages had a successor.
func (s *survey) differences(before map[string]status, wanted, expected []patch.Upgrade) (all []patch.Upgrade) {
	for _, name := range slices.Sorted(maps.Keys(s.installed)) {
		u := patch.Upgrade{Name: name, Before: before[name].version, After: s.installed[name].version}
		if s.installed[name].incomplete() {
			u.Note = patch.Unfinished
		} else if before[name].incomplete() && u.Before == u.After {
			u.Note = patch.Repair
		}

		isWanted := slices.ContainsFunc(wanted, func(w patch.Upgrade) bool { return w.Name == name })
		if u.Before != u.After || u.Note != "" || isWanted {
			all = append(all, u)
		}
	}

	for _, u := range expected {
		if _, remains := s.installed[u.Name]; u.Successor != "" && !remains {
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
