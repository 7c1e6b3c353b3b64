// Package packages manages packages with apt, dnf or yum, zypper, pacman and apk. The id is the package's name, with
// its architecture if needed, in the format of pkgname.ID. With dnf, it can also be a module stream.
package packages

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
)

// System is the part of the machine that the resource type uses.
type System interface {
	pkgmgr.System
	pkgmgr.Locks
	pkgmgr.Editor
	Watch(ctx context.Context, names []string, changed func(name string)) error
}

// Options configures New.
type Options struct {
	// LockWait is how long to wait for another package manager; 0 means 10 minutes.
	LockWait time.Duration
	// Manager is the package manager to use; "" chooses by looking at the machine.
	Manager string
}

// Type implements resource.Type, resource.Previewer, resource.Batcher and resource.Watcher.
// Changes run one at a time.
type Type struct {
	sys      System
	options  Options
	rpm      *rpmDatabase
	dpkg     dpkgCache
	dnfMarks dnfMarks
	changing chan struct{} // held during a change
}

// New returns the resource type for a machine.
func New(s System, o Options) *Type {
	if o.LockWait <= 0 {
		o.LockWait = 10 * time.Minute
	}

	return &Type{sys: s, options: o, rpm: &rpmDatabase{sys: s}, changing: make(chan struct{}, 1)}
}

// Name returns "packages".
func (c *Type) Name() string { return "packages" }

// Values of ensure beyond resource.Present and resource.Absent.
const (
	// Latest is the newest version in the machine's package index.
	Latest = "latest"
	// Purged is absent, including configuration files.
	Purged = "purged"
)

// Want is the desired state of a package. Ensure can also be Purged. If Hold is nil, the agent refuses to change a
// package that is on hold. Recommends and Repository are not compared.
type Want struct {
	resourcetype.Package

	uninstalls bool // the package is being removed because its application is uninstalled
}

func (w Want) removes() bool { return w.Ensure == resource.Absent || w.Ensure == Purged }

// parse validates the package name for the package manager, and decodes and validates the attributes.
func parse(id, manager string, raw json.RawMessage) (Want, error) {
	var w Want
	if err := checkName(id, manager); err != nil {
		return w, err
	}

	if err := resource.Decode(raw, &w); err != nil {
		return w, err
	}

	var err error
	if w.Ensure, err = resource.Ensure(w.Ensure, resource.Present, resource.Absent, Latest, Purged); err != nil {
		return w, err
	}

	return w, w.Validate(pkgname.For(id, manager))
}

func (c *Type) want(id string, raw json.RawMessage) (m manager, w Want, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("package %s: %w", id, err)
		}
	}()

	m, err = c.manager()
	if err != nil {
		return m, w, err
	}

	w, err = parse(id, m.name, raw)
	if err != nil || (w.Recommends == nil && w.Repository == "") {
		return m, w, err
	}

	m.provider, err = m.withOptions(w)
	return m, w, err
}

// Read returns "installed" and, for an installed package, "version", "hold" and "architecture".
func (c *Type) Read(ctx context.Context, id string) (resource.State, error) {
	m, _, err := c.want(id, nil)
	if err != nil {
		return nil, err
	}

	if stream, ok := m.stream(id); ok {
		setting, err := stream.setting()
		return resource.State{"installed": setting.Stream == stream.name, "stream": setting.Stream}, err
	}

	db, s, err := m.find(ctx, id)
	if err != nil {
		return nil, fmt.Errorf("package %s: %w", id, err)
	}

	if !s.installed() {
		return resource.State{"installed": false, "status": s.state}, nil
	}

	return resource.State{"installed": true, "version": s.version, "architecture": s.arch, "hold": db.isHeld(s.name)}, nil
}

// Check compares with the database and, for "latest", with the current index, which it does not update.
func (c *Type) Check(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	m, w, err := c.want(id, raw)
	if err != nil {
		return resource.Diff{}, err
	}

	d, err := m.compare(ctx, id, w)
	if err != nil {
		return d, fmt.Errorf("package %s: %w", id, err)
	}

	return d, nil
}

// How long a difference may last before it is drift.
const (
	settleUpgrade    = 30 * time.Minute // a package manager runs, and has not finished this package
	settleBusy       = 2 * time.Minute  // a package manager runs, and may install the package again
	settleIncomplete = 30 * time.Second // between two runs of dpkg
)

// Preview simulates Apply and returns its refusal. A package that the index lacks is not refused: Apply updates the
// index, and an earlier step may add a repository.
func (c *Type) Preview(ctx context.Context, id string, raw json.RawMessage) error {
	m, w, err := c.want(id, raw)
	if err != nil {
		return err
	}

	err = m.previewIfNeeded(ctx, id, w)
	if err == nil || isNotAvailable(err) || errors.Is(err, errShared) {
		return nil
	}

	return fmt.Errorf("package %s: %w", id, err)
}

func (m manager) previewIfNeeded(ctx context.Context, id string, w Want) error {
	d, err := m.compare(ctx, id, w)
	if err != nil || !needsTransaction(d) {
		return err
	}

	return m.preview(ctx, id, w)
}

// preview returns the error with which change would refuse.
func (m manager) preview(ctx context.Context, id string, w Want) error {
	if stream, ok := m.stream(id); ok {
		return stream.check(ctx, stream.wanted(w))
	}

	_, err := m.plan(ctx, id, w)
	return err
}

// Apply installs, upgrades or removes the package, and downgrades it only to a declared version. It keeps modified
// configuration files. A name or version that the package index lacks is an error. So is a change that would remove
// other packages, unless resource.PeersFrom lists them as removed.
func (c *Type) Apply(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	m, w, err := c.want(id, raw)
	if err != nil {
		return resource.Diff{}, err
	}

	return c.apply(ctx, m, id, w)
}

// lock waits until no other change is running.
func (c *Type) lock(ctx context.Context) (unlock func(), err error) {
	select {
	case c.changing <- struct{}{}:
		return func() { <-c.changing }, nil
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for another change of packages: %w", ctx.Err())
	}
}

func (c *Type) apply(ctx context.Context, m manager, id string, w Want) (resource.Diff, error) {
	unlock, err := c.lock(ctx)
	if err != nil {
		return resource.Diff{}, fmt.Errorf("package %s: %w", id, err)
	}
	defer unlock()

	d, err := m.apply(ctx, id, w)
	if errors.Is(err, errShared) {
		return resource.Diff{}, nil
	} else if err != nil {
		return resource.Diff{}, fmt.Errorf("package %s: %w", id, err)
	}

	return d, nil
}

// needsTransaction reports whether more than the hold and the automatic mark differ.
func needsTransaction(d resource.Diff) bool {
	return len(without(slices.Collect(maps.Keys(d.Expected)), []string{"hold", "automatic"})) > 0
}

// apply brings a package into the desired state and returns what differed. It waits for other package managers, runs a
// transaction if one is needed, sets the hold, and marks the package as installed by hand. Finally it compares again,
// because a tool may succeed without doing what was asked.
//
// A hold tells the package manager not to upgrade or remove a package. No transaction is needed if only the hold
// differs.
func (m manager) apply(ctx context.Context, id string, w Want) (resource.Diff, error) {
	// Most tools would wait, too, but then act on a machine that differs from the simulated one.
	if err := pkgmgr.Wait(ctx, m.sys, m.name, m.lockWait); err != nil {
		return resource.Diff{}, err
	}

	diff, err := m.compare(ctx, id, w)
	if err != nil || diff.Empty() {
		return diff, err
	}

	if needsTransaction(diff) {
		// A package's hold may be lifted for the transaction only if the application manages that hold.
		var holdsToLift []string
		if w.Hold != nil {
			holdsToLift = []string{id}
		}

		if err := m.withoutHolds(ctx, holdsToLift, func() error { return m.changeOrUpdate(ctx, id, w) }); err != nil {
			return diff, err
		}
	}

	if w.Hold != nil && !w.removes() {
		if err := m.setHold(ctx, id, *w.Hold); err != nil {
			return diff, err
		}
	}

	// A declared package may have come as a dependency, and would then go with the next cleanup.
	if !w.removes() {
		if err := m.setAutomatic(ctx, id, false); err != nil {
			return diff, err
		}
	}

	remaining, err := m.compare(ctx, id, w)
	if err != nil {
		return diff, err
	}

	if !remaining.Empty() {
		return diff, fmt.Errorf("%s ended without an error, but the package is not as wanted: %v instead of %v",
			m.name, remaining.Observed, remaining.Expected)
	}

	return diff, nil
}

// Watch reports every id whenever the package manager has changed anything.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	m, err := c.manager()
	if err != nil {
		return fmt.Errorf("packages: %w", err)
	}

	if p, ok := m.provider.(dnf); ok {
		for _, id := range ids {
			if stream, ok := m.stream(id); ok {
				p.moduleFiles = append(p.moduleFiles, stream.file())
			}
		}

		m.provider = p
	}

	return m.watch(ctx, func() {
		for _, id := range ids {
			changed(id)
		}
	})
}

// compare returns how a package differs from w. While a package manager is running or the package is partly installed,
// it sets Diff.Settle, so that an upgrade in progress is not reported as drift.
func (m manager) compare(ctx context.Context, id string, w Want) (resource.Diff, error) {
	if stream, ok := m.stream(id); ok {
		return stream.compare(w)
	}

	// Check the lock both before and after reading, because a package manager may start or finish in between.
	busy := pkgmgr.Lock(m.sys, m.name) != ""
	db, pkg, err := m.find(ctx, id)
	if err != nil {
		return resource.Diff{}, err
	}

	// The name to remove is not installed itself, but pkg is another package that provides it, as postfix provides
	// mail-transport-agent. An empty Diff leaves that provider installed.
	if name := m.canonical(db, id); w.removes() && pkg.name != name {
		// A provider is removed only with apt, or when an application is uninstalled. Outside Debian, packages also provide
		// the names of those that they have replaced, and declaring eject absent must not remove util-linux.
		if !m.removesProviders(w) {
			return resource.Diff{}, nil
		}

		// When asked to install a virtual name, the agent installs its provider only if the index has exactly one. Removal
		// mirrors that: if there are several, somebody else chose this one, so it stays.
		if providers, err := m.providers(ctx, name); err != nil || !slices.Equal(providers, []string{pkg.name}) {
			return resource.Diff{}, err
		}
	}

	diff, err := m.diff(ctx, db, pkg, w)
	busy = busy || pkgmgr.Lock(m.sys, m.name) != ""
	switch {
	case diff.Empty():
	case busy && pkg.incomplete():
		diff.Settle = settleUpgrade
	case busy:
		diff.Settle = settleBusy
	case pkg.incomplete():
		diff.Settle = settleIncomplete
	}

	return diff, err
}

// removesProviders reports whether removing a name may remove a package that only provides it. Outside Debian, packages
// provide the names of those that they have replaced, as util-linux does for eject.
func (m manager) removesProviders(w Want) bool { return w.uninstalls || m.name == pkgname.Apt }

// diff compares the package s with w. For "latest" it asks the package index, but does not update it.
func (m manager) diff(ctx context.Context, db database, s status, w Want) (resource.Diff, error) {
	if w.removes() {
		return removalDiff(s, w), nil
	}

	var d resource.Diff
	if !s.installed() {
		d.Add("installed", true, false)
	}

	if held := db.isHeld(s.name); w.Hold != nil && s.installed() && held != *w.Hold {
		d.Add("hold", *w.Hold, held)
	}

	if s.installed() {
		automatic, err := m.isAutomatic(ctx, db, s)
		if err != nil {
			return d, err
		}

		if automatic {
			d.Add("automatic", false, true)
		}
	}

	// rpm installs several versions of a kernel side by side, and any of them may be the declared one.
	hasVersion := func(other status) bool { return other.name == s.name && m.matches(w.Version, other.version) }
	switch {
	case w.Version != "" && !slices.ContainsFunc(db.packages, hasVersion):
		d.Add("version", w.Version, s.version)
	case w.Ensure == Latest && s.installed():
		newest, err := m.candidate(ctx, s.name)
		if err != nil {
			return d, err
		}

		if newest != "" && newest != s.version {
			d.Add("version", newest, s.version)
		}
	}

	return d, nil
}

// removalDiff returns the difference of a package that should be absent or purged.
func removalDiff(s status, w Want) (d resource.Diff) {
	if s.present() {
		d.Add("installed", false, true)
	} else if w.Ensure == Purged && s.state == configFiles {
		d.Add("purged", true, false)
	}

	return d
}
