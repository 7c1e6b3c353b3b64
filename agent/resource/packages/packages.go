// Package packages manages Debian packages with dpkg and apt. The id is the package's name, with ":arch" if
// needed.
package packages

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/sys"
)

// System is the part of the machine that the collection uses.
type System interface {
	apt.Locks
	Confined() bool
	Run(ctx context.Context, c sys.Command) (sys.Result, error)
	Watch(ctx context.Context, names []string, changed func(name string)) error
}

// Options configures New.
type Options struct {
	// LockWait is how long to wait for another package manager; 0 means 10 minutes.
	LockWait time.Duration
}

// Collection implements resource.Collection, resource.Previewer, resource.Watcher and resource.Lister.
// Changes run one at a time.
type Collection struct {
	sys      System
	lockWait time.Duration
	apt      chan struct{} // held during a change
}

// New returns the collection for a machine.
func New(s System, o Options) *Collection {
	if o.LockWait <= 0 {
		o.LockWait = 10 * time.Minute
	}
	return &Collection{sys: s, lockWait: o.LockWait, apt: make(chan struct{}, 1)}
}

// Name returns "packages".
func (c *Collection) Name() string { return "packages" }

// Values of ensure beyond resource.Present and resource.Absent.
const (
	// Latest is the newest version in the machine's package index.
	Latest = "latest"
	// Purged is absent, including configuration files.
	Purged = "purged"
)

// Want holds the attributes that an owner may state.
type Want struct {
	// Ensure is "present", "absent", "latest" or "purged".
	Ensure string `json:"ensure"`
	// Version is exact, as dpkg writes it; "" is any. It requires "present".
	Version string `json:"version"`
}

func (w Want) removes() bool { return w.Ensure == resource.Absent || w.Ensure == Purged }

// A trailing "-" would make apt remove the package.
var (
	nameForm    = regexp.MustCompile(`^[a-z0-9]([a-z0-9+.-]*[a-z0-9+.])?(:[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$`)
	versionForm = regexp.MustCompile(`^[0-9A-Za-z][0-9A-Za-z.+:~-]*$`)
)

func checkName(id string) error {
	if len(id) > 255 || !nameForm.MatchString(id) {
		return fmt.Errorf("%q cannot be the name of a package; use small letters, digits and + - . (Debian policy 5.6.1)", id)
	}
	return nil
}

func parse(id string, raw json.RawMessage) (Want, error) {
	var w Want
	if err := checkName(id); err != nil {
		return w, err
	}
	if err := resource.Decode(raw, &w); err != nil {
		return w, err
	}
	var err error
	if w.Ensure, err = resource.Ensure(w.Ensure, resource.Present, resource.Absent, Latest, Purged); err != nil {
		return w, err
	}
	if w.Version != "" && w.Ensure != resource.Present {
		return w, fmt.Errorf("version is stated with ensure %q; it goes with %q only", w.Ensure, resource.Present)
	}
	if w.Version != "" && !versionForm.MatchString(w.Version) {
		return w, fmt.Errorf("%q cannot be the version of a package; state one exactly as dpkg writes it", w.Version)
	}
	return w, nil
}

func (c *Collection) want(id string, raw json.RawMessage) (Want, error) {
	if c.sys.Confined() {
		return Want{}, fmt.Errorf("package %s: %w", id, resource.ErrUnavailable)
	}
	w, err := parse(id, raw)
	if err != nil {
		return w, fmt.Errorf("package %s: %w", id, err)
	}
	return w, nil
}

// Read returns "installed" and, for an installed package, "version" and "architecture".
func (c *Collection) Read(ctx context.Context, id string) (resource.State, error) {
	if _, err := c.want(id, nil); err != nil {
		return nil, err
	}
	db, err := c.readDatabase(ctx)
	if err != nil {
		return nil, fmt.Errorf("package %s: %w", id, err)
	}
	s, err := c.status(ctx, db, id)
	if err != nil {
		return nil, fmt.Errorf("package %s: %w", id, err)
	}
	if !s.installed() {
		return resource.State{"installed": false, "status": s.state}, nil
	}
	return resource.State{"installed": true, "version": s.version, "architecture": s.arch}, nil
}

// Check compares with dpkg's status and, for "latest", with apt's current index, which it does not update.
func (c *Collection) Check(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	w, err := c.want(id, raw)
	if err != nil {
		return resource.Diff{}, err
	}
	d, err := c.compare(ctx, id, w)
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

func (c *Collection) compare(ctx context.Context, id string, w Want) (resource.Diff, error) {
	busy := apt.Busy(c.sys) // before and after reading, since a package manager may end or start meanwhile
	db, err := c.readDatabase(ctx)
	if err != nil {
		return resource.Diff{}, err
	}
	s, err := c.status(ctx, db, id)
	if err != nil {
		return resource.Diff{}, err
	}
	if name := db.aptName(id); w.removes() && s.name != name {
		// The agent installs a provider only if it is the only one, so it removes no other.
		if providers, err := c.providers(ctx, name); err != nil || len(providers) != 1 {
			return resource.Diff{}, err
		}
	}
	d, err := c.diff(ctx, s, w)
	switch busy = busy || apt.Busy(c.sys); {
	case d.Empty():
	case busy && s.incomplete():
		d.Settle = settleUpgrade
	case busy:
		d.Settle = settleBusy
	case s.incomplete():
		d.Settle = settleIncomplete
	}
	return d, err
}

func (c *Collection) diff(ctx context.Context, s status, w Want) (resource.Diff, error) {
	var d resource.Diff
	if w.removes() {
		if s.present() {
			d.Add("installed", false, true)
		} else if w.Ensure == Purged && s.state == configFiles {
			d.Add("purged", true, false)
		}
		return d, nil
	}
	if !s.installed() {
		d.Add("installed", true, false)
	}
	switch {
	case w.Version != "" && w.Version != s.version:
		d.Add("version", w.Version, s.version)
	case w.Ensure == Latest && s.installed():
		newest, err := c.candidate(ctx, s.name)
		if err != nil {
			return d, err
		}
		if newest != "" && newest != s.version {
			d.Add("version", newest, s.version)
		}
	}
	return d, nil
}

// Preview simulates Apply and returns its refusal. A package that the index lacks is not refused: Apply updates the index, and an earlier
// step may add a repository.
func (c *Collection) Preview(ctx context.Context, id string, raw json.RawMessage) error {
	w, err := c.want(id, raw)
	if err != nil {
		return err
	}
	d, err := c.compare(ctx, id, w)
	if err == nil && !d.Empty() {
		_, err = c.plan(ctx, id, w)
	}
	if err == nil || notAvailable(err) || errors.Is(err, errShared) {
		return nil
	}
	return fmt.Errorf("package %s: %w", id, err)
}

// Apply installs, upgrades, downgrades (only to a stated version) or removes the package. Changed configuration
// files are kept. Names and versions that apt does not know are an error, since apt would guess. So is a change
// that would remove other packages, unless resource.PeersFrom lists them as removed.
func (c *Collection) Apply(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	w, err := c.want(id, raw)
	if err != nil {
		return resource.Diff{}, err
	}
	d, err := c.apply(ctx, id, w)
	if err != nil {
		return resource.Diff{}, fmt.Errorf("package %s: %w", id, err)
	}
	return d, nil
}

func (c *Collection) apply(ctx context.Context, id string, w Want) (resource.Diff, error) {
	select {
	case c.apt <- struct{}{}:
		defer func() { <-c.apt }()
	case <-ctx.Done():
		return resource.Diff{}, fmt.Errorf("wait for another change of packages: %w", ctx.Err())
	}
	if err := c.waitForLock(ctx); err != nil {
		return resource.Diff{}, err
	}
	d, err := c.compare(ctx, id, w)
	if err != nil || d.Empty() {
		return d, err
	}
	if err := c.changeOrUpdate(ctx, id, w); errors.Is(err, errShared) {
		return resource.Diff{}, nil
	} else if err != nil {
		return d, err
	}
	left, err := c.compare(ctx, id, w)
	if err == nil && left.Settle > 0 { // apt does not run pending triggers if it has nothing else to do
		if err = c.configurePending(ctx); err == nil {
			left, err = c.compare(ctx, id, w)
		}
	}
	if err == nil && !left.Empty() {
		err = fmt.Errorf("apt ended without an error, but the package is not as wanted: %v instead of %v", left.Observed, left.Expected)
	}
	return d, err
}

// statusFile is replaced by dpkg at each step of each package.
const statusFile = "/var/lib/dpkg/status"

// Watch reports every id whenever dpkg has changed anything.
func (c *Collection) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	if c.sys.Confined() {
		return fmt.Errorf("packages: %w", resource.ErrUnavailable)
	}
	return c.sys.Watch(ctx, []string{statusFile}, func(string) {
		for _, id := range ids {
			changed(id)
		}
	})
}

// List returns the names of the installed packages.
func (c *Collection) List(ctx context.Context) ([]string, error) {
	if c.sys.Confined() {
		return nil, fmt.Errorf("packages: %w", resource.ErrUnavailable)
	}
	db, err := c.readDatabase(ctx)
	if err != nil {
		return nil, fmt.Errorf("list of packages: %w", err)
	}
	var names []string
	for _, s := range db.packages {
		if s.installed() {
			names = append(names, s.name)
		}
	}
	return names, nil
}
