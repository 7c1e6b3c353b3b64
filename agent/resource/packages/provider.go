package packages

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
	"github.com/muster-hq/muster/internal/resourcetype/version"
	"github.com/muster-hq/muster/internal/slicesx"
)

// provider drives one package manager. It only reads, simulates and commits. All decisions are made by manager, so that
// they are the same for every package manager.
type provider interface {
	// read returns the installed packages. It is cheap, needs no network, and causes no event of watch.
	read(ctx context.Context) (database, error)
	// watch calls changed when the result of read may have changed.
	watch(ctx context.Context, changed func()) error
	// versions returns the versions that the index has of the package with exactly this name.
	versions(ctx context.Context, name string) ([]string, error)
	// providers returns the packages in the index that provide a virtual name.
	providers(ctx context.Context, name string) ([]string, error)
	// candidate returns the version to which an installed package would be upgraded, or "".
	candidate(ctx context.Context, name string) (string, error)
	// refresh fetches the index.
	refresh(ctx context.Context) error
	// simulate returns the packages that commit would remove. A removal ignores holds.
	simulate(ctx context.Context, t transaction) (removed []string, err error)
	// dependencies returns the installed packages that the named ones need, also indirectly.
	dependencies(ctx context.Context, names []string) ([]string, error)
	// commit changes the machine. It returns a *notAvailableError if a new index may help.
	commit(ctx context.Context, t transaction) error
	// hold puts an installed package on hold, or ends that.
	hold(ctx context.Context, s status, on bool) error
	// isAutomatic reports whether an installed package is marked as a mere dependency, which a cleanup may remove.
	isAutomatic(ctx context.Context, db database, s status) (bool, error)
	// markAutomatic sets or clears that mark.
	markAutomatic(ctx context.Context, s status, on bool) error
}

// recommender is a provider whose dependencies include recommended packages, which a person may have installed for
// their own sake.
type recommender interface {
	// automatic filters names down to the packages that were installed only as dependencies.
	automatic(ctx context.Context, names []string) ([]string, error)
}

// transaction installs or removes packages.
type transaction struct {
	install string
	version string        // from provider.versions; "" is the newest
	from    status        // the present state of install
	others  []transaction // additional missing packages to install; only for a batchProvider

	remove  []string
	purge   bool // with configuration files
	orphans bool // with dependencies that nothing else needs; only simulated

	declared []string // packages that applications declare
	broken   []string // packages that were incomplete before
	removed  []string // the result of the simulation, for commit
}

// target returns the name of the package to install, followed by separator and the version if there is one.
func (t transaction) target(separator string) string {
	if t.version == "" {
		return t.install
	}

	return t.install + separator + t.version
}

// installations returns one transaction for each package to install.
func (t transaction) installations() []transaction { return append([]transaction{t}, t.others...) }

// manager compares and changes packages through the machine's provider.
type manager struct {
	provider
	name     string
	sys      System
	lockWait time.Duration
}

func (c *Type) detect() (pkgmgr.Manager, error) {
	if c.sys.Confined() {
		return pkgmgr.Manager{}, resource.ErrUnavailable
	}

	return pkgmgr.Detect(c.sys, c.options.Manager)
}

// Provider implements resource.Detector.
func (c *Type) Provider(context.Context) resource.Provider { return pkgmgr.Provider(c.detect()) }

// Canonical implements resource.Aliaser. It returns the name that the package has on this machine. All streams of a
// module are values of one setting, so they share a name.
func (c *Type) Canonical(_ context.Context, id string) string {
	found, err := c.detect()
	if err != nil {
		return id
	}

	name := pkgname.For(id, found.Name)
	if module, _, ok := pkgname.Stream(name); ok {
		return "@" + module
	}

	return name
}

func (c *Type) manager() (manager, error) {
	found, err := c.detect()
	m := manager{name: found.Name, sys: c.sys, lockWait: c.options.LockWait}
	switch found.Name {
	case pkgname.Apt:
		m.provider = aptGet{sys: c.sys, cache: &c.dpkg, lockWait: m.lockWait}
	case pkgname.Dnf:
		m.provider = dnf{sys: c.sys, rpm: c.rpm, program: found.Program, marks: &c.dnfMarks}
	case pkgname.Zypper:
		m.provider = zypper{sys: c.sys, rpm: c.rpm}
	case pkgname.Pacman:
		m.provider = pacman{c.sys}
	case pkgname.Apk:
		m.provider = apk{c.sys}
	}

	return m, err
}

var (
	notDebian = pattern.Lazy(`[A-Z_]`)
	// The other tools would take such a name for a file or for a kind of object: "pattern:x".
	notPlain = pattern.Lazy(`:|\.(rpm|apk)$`)
)

func checkName(id, manager string) error {
	name := pkgname.For(id, manager)
	if _, _, ok := pkgname.Stream(name); ok {
		if manager != pkgname.Dnf {
			return fmt.Errorf("%s has no module streams; limit %q to hosts with dnf by using when", manager, name)
		}

		return nil
	}

	refused := notPlain()
	advice := "letters, digits and + - . _"
	if manager == pkgname.Apt {
		refused = notDebian()
		advice = "small letters, digits and + - ."
	}

	if !pkgname.Valid(name) || refused.MatchString(name) {
		return fmt.Errorf("%q cannot be the name of a package for %s; use %s, or specify another one in names",
			name, manager, advice)
	}

	return nil
}

// matches reports whether version satisfies the declared version. apt requires an exact match. With the other managers,
// the declared version may omit the epoch and the release.
func (m manager) matches(declared, version string) bool {
	if m.name == pkgname.Apt {
		return declared == version
	}

	if _, rest, epoch := strings.Cut(version, ":"); epoch && !strings.Contains(declared, ":") {
		version = rest
	}

	return strings.HasPrefix(version+"-", strings.TrimPrefix(declared, "0:")+"-")
}

// canonical returns the name that an id has in the database.
func (m manager) canonical(db database, id string) string {
	name := pkgname.For(id, m.name)
	switch m.name {
	case pkgname.Apt:
		return db.aptName(name)
	case pkgname.Dnf, pkgname.Zypper:
		return rpmName(name)
	}

	return name
}

// status returns the package that an id stands for. If no package of that name is installed but another package
// provides the name, it returns that provider.
func (m manager) status(ctx context.Context, db database, id string) (status, error) {
	own := status{name: m.canonical(db, id), state: notInstalled}
	var provider status
	for _, s := range db.packages {
		if s.name == own.name {
			own = s
		} else if slices.Contains(s.provides, own.name) && !provider.installed() {
			provider = s
		}
	}

	if own.present() || provider.name == "" {
		return own, nil
	}

	// A provider does not replace a real package of that name. Only apt can tell that cheaply enough for a check.
	if m.name == pkgname.Apt {
		if version, err := m.candidate(ctx, own.name); err != nil || version != "" {
			return own, err
		}
	}

	return provider, nil
}

// find reads the database, and returns it with the status of an id.
func (m manager) find(ctx context.Context, id string) (database, status, error) {
	db, err := m.read(ctx)
	if err != nil {
		return db, status{}, err
	}

	s, err := m.status(ctx, db, id)
	return db, s, err
}

// sorted sorts names and drops repeated ones.
func sorted(names []string) []string {
	slices.Sort(names)
	return slices.Compact(names)
}

// captures returns the first group of each match.
func captures(form *regexp.Regexp, text string) []string {
	return slicesx.Map(form.FindAllStringSubmatch(text, -1), func(match []string) string { return match[1] })
}

// bareName returns the name in a dependency such as "x>=1".
func bareName(dependency string) string {
	if at := strings.IndexAny(dependency, "<=>~"); at >= 0 {
		return dependency[:at]
	}

	return dependency
}

// outdatedIf turns err into a *notAvailableError if its message contains one of texts, which are a tool's signs of an
// outdated package index. The caller can then refresh the index and retry. Other errors are returned unchanged.
func outdatedIf(err error, texts ...string) error {
	for _, text := range texts {
		if err != nil && strings.Contains(err.Error(), text) {
			return &notAvailableError{err.Error()}
		}
	}

	return err
}

// unfetchedIf is like outdatedIf, for a tool's signs that it couldn't download a package. Either the index is outdated,
// or the mirror is down.
func unfetchedIf(err error, texts ...string) error {
	err = outdatedIf(err, texts...)
	if isNotAvailable(err) {
		return resource.DownloadError(err)
	}

	return err
}

// States of a package, in dpkg's words.
const (
	fullyInstalled = "installed"
	halfInstalled  = "half-installed"
	configFiles    = "config-files"
	notInstalled   = "not-installed"
)

// status is a package in the machine's database.
type status struct {
	name                 string // with ":arch" (apt) or ".arch" (rpm) only for a foreign architecture
	state, version, arch string
	provides             []string // names in the same form
}

func (s status) installed() bool { return s.state == fullyInstalled }

// present reports whether the package is installed, at least in part.
func (s status) present() bool {
	return s.state != "" && s.state != configFiles && s.state != notInstalled
}

// incomplete reports whether a change of the package is running, has failed or was interrupted.
func (s status) incomplete() bool { return s.present() && !s.installed() }

// database is the state of all packages at one moment.
type database struct {
	native   string // the machine's architecture, for apt
	packages []status
	holds    []string // names and patterns
}

// incomplete returns the names of the packages that are only partly installed.
func (db database) incomplete() (names []string) {
	for _, s := range db.packages {
		if s.incomplete() {
			names = append(names, s.name)
		}
	}

	return names
}

// removable filters names down to the packages of which a removal or a purge would find something.
func (db database) removable(names []string, purge bool) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return !slices.ContainsFunc(db.packages, func(s status) bool { return s.name == name && (purge || s.present()) })
	})
}

// compareVersions orders versions as rpm does, which is close enough for the releases of pacman and apk.
func compareVersions(a, b string) int { return version.Installed("rhel", a, b) }

// writeSettings writes a modified copy of a tool's configuration, which may have passwords.
func writeSettings(s System, name, text string) error {
	return s.WriteFile(name, []byte(text), sys.Attr{Perm: 0o600, UID: -1, GID: -1})
}
