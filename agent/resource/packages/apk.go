package packages

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/pattern"
)

// apk is the provider for Alpine, with apk-tools 2 or 3. apk keeps exactly the packages that its file "world" lists,
// and their dependencies. A hold is an entry with a version.
type apk struct{ sys System }

const apkWorld = "/etc/apk/world"

// apkTemporaryOperator is the version operator that the agent uses to install a specific version. It removes the
// version from the world entry afterwards. If it is interrupted before that, the operator distinguishes the leftover
// entry from a hold.
const apkTemporaryOperator = "~"

// world returns the entries, such as "x@edge=1.0-r0", by name.
func (p apk) world() (map[string]string, error) {
	text, err := pkgmgr.ReadFile(p.sys, apkWorld)
	entries := map[string]string{}
	for _, entry := range strings.Fields(text) {
		name, _, _ := strings.Cut(bareName(entry), "@")
		entries[name] = entry
	}

	return entries, err
}

// read implements provider. It reads apk's database directly, and derives the holds from the version constraints in the
// world file.
func (p apk) read(context.Context) (db database, err error) {
	world, err := p.world()
	if err != nil {
		return db, err
	}

	err = pkgmgr.Lines(p.sys, pkgmgr.ApkInstalled, db.addApkLine)
	for i, s := range db.packages {
		switch constraint := strings.TrimPrefix(world[s.name], bareName(world[s.name])); {
		case constraint == apkTemporaryOperator+s.version:
			db.packages[i].state = "unfinished"
		case constraint != "" && constraint[0] != '>':
			db.holds = append(db.holds, s.name)
		}
	}

	return db, err
}

// addApkLine parses one line of apk's database. "P:" starts a new package, and the other lines describe the last one.
func (db *database) addApkLine(line string) {
	key, value, _ := strings.Cut(line, ":")
	if key == "P" {
		db.packages = append(db.packages, status{name: value, state: fullyInstalled})
	}

	if len(db.packages) == 0 {
		return
	}

	switch s := &db.packages[len(db.packages)-1]; key {
	case "V":
		s.version = value
	case "A":
		s.arch = value
	case "f":
		if strings.ContainsAny(value, "fs") { // a file or a script has failed
			s.state = halfInstalled
		}
	case "p":
		for _, provided := range strings.Fields(value) {
			s.provides = append(s.provides, bareName(provided))
		}
	}
}

func (p apk) watch(ctx context.Context, changed func()) error {
	return p.sys.Watch(ctx, []string{pkgmgr.ApkInstalled, apkWorld}, func(string) { changed() })
}

func (p apk) change(ctx context.Context, args ...string) error {
	_, err := pkgmgr.Change(ctx, p.sys, append([]string{"apk", "--wait=600"}, args...)...)
	return err
}

// hold implements provider by editing the package's entry in the world file, as apk-world(5) allows. It avoids "apk
// add", which could change other packages.
func (p apk) hold(_ context.Context, s status, on bool) error {
	world, err := p.world()
	if err != nil {
		return err
	}

	entry := bareName(cmp.Or(world[s.name], s.name))
	if on {
		entry += "=" + s.version
	}

	return pkgmgr.Edit(p.sys, apkWorld, func(text string) string {
		entries := append(without(strings.Fields(text), []string{world[s.name]}), entry)
		return strings.Join(sorted(entries), "\n") + "\n"
	})
}

func (p apk) refresh(ctx context.Context) error { return p.change(ctx, "update") }

// search returns the versions of the packages that have or provide a name.
func (p apk) search(ctx context.Context, name string) (map[string][]string, error) {
	r, err := pkgmgr.Query(ctx, p.sys, "apk", "search", "--all", "--exact", "--", name)
	if r.ExitCode == 1 && !strings.Contains(r.Stderr, "ERROR") { // apk 3 has found nothing
		return nil, nil
	}

	found := map[string][]string{}
	for line := range strings.SplitSeq(r.Stdout, "\n") {
		if name, version := pkgmgr.CutVersion(line); name != "" && !strings.Contains(line, " ") {
			found[name] = append(found[name], version)
		}
	}

	return found, err
}

func (p apk) versions(ctx context.Context, name string) ([]string, error) {
	found, err := p.search(ctx, name)
	return sorted(found[name]), err
}

func (p apk) providers(ctx context.Context, name string) ([]string, error) {
	found, err := p.search(ctx, name)
	return slices.Sorted(maps.Keys(found)), err
}

var (
	apkPurged   = pattern.Lazy(`\) Purging ([^\s@]+)`)
	apkUpgraded = pattern.Lazy(`\) Upgrading ([^\s@]+)\S* \(\S+ -> (\S+)\)`)
)

func (p apk) candidate(ctx context.Context, name string) (string, error) {
	text, _, err := p.dryRun(ctx, transaction{install: name, from: status{state: fullyInstalled}})
	for _, match := range apkUpgraded().FindAllStringSubmatch(text, -1) {
		if match[1] == name {
			return match[2], err
		}
	}

	return "", err
}

func (apk) arguments(t transaction, world map[string]string) []string {
	if t.install == "" {
		return append([]string{"del", "--rdepends", "--"}, t.remove...)
	}

	t.install = bareName(cmp.Or(world[t.install], t.install)) // with the tag of its repository
	if t.from.installed() && t.version == "" {
		return []string{"add", "--upgrade", "--", t.install}
	}

	return []string{"add", "--", t.target(apkTemporaryOperator)}
}

func (p apk) dryRun(ctx context.Context, t transaction) (text string, world map[string]string, err error) {
	if world, err = p.world(); err != nil {
		return "", nil, err
	}

	r, err := pkgmgr.Query(ctx, p.sys, append([]string{"apk", "--simulate"}, p.arguments(t, world)...)...)

	// It printed its summary, so the exit status only counts broken packages.
	if strings.Contains(r.Stdout+r.Stderr, "B in ") {
		err = nil
	}

	return r.Stdout, world, err
}

// simulate returns the packages that t would remove. apk always removes dependencies that are no longer needed, so
// these are omitted unless t.orphans asks for them.
func (p apk) simulate(ctx context.Context, t transaction) ([]string, error) {
	text, world, err := p.dryRun(ctx, t)
	purged := sorted(captures(apkPurged(), text))
	if err != nil || t.orphans {
		return purged, err
	}

	db, err := p.read(ctx)
	var removed []string
	for _, s := range db.packages {
		wanted := slices.ContainsFunc(append(s.provides, s.name), func(name string) bool { return world[name] != "" })
		if slices.Contains(purged, s.name) && (wanted || slices.Contains(t.remove, s.name)) {
			removed = append(removed, s.name)
		}
	}

	return removed, err
}

// commit runs the transaction with apk. Beforehand it adds declared packages that apk would remove as unneeded to the
// world file. A half-installed package is repaired with apk fix.
//
// The world file, /etc/apk/world, lists the packages that were asked for. apk keeps only these and their dependencies.
func (p apk) commit(ctx context.Context, t transaction) error {
	text, world, err := p.dryRun(ctx, t)
	if err != nil {
		return err
	}

	for _, name := range captures(apkPurged(), text) {
		if slices.Contains(t.declared, name) { // it came as a dependency, and stays only with an entry

			// Lifting a hold writes a world entry without a version, which is what keeps the package.
			if err := p.hold(ctx, status{name: name}, false); err != nil {
				return err
			}
		}
	}

	args := p.arguments(t, world)
	switch {
	case t.purge:
		args = append([]string{"--purge"}, args...)
	case t.from.state == halfInstalled && (t.version == "" || t.version == t.from.version):
		args = []string{"fix", "--", t.install}
	}

	err = p.change(ctx, args...)

	// apk has recorded the version in the world file, where it would act as a hold. Remove it again.
	if t.version != "" {
		if world, worldErr := p.world(); worldErr != nil || world[t.install] != "" {
			err = errors.Join(err, p.hold(ctx, status{name: t.install}, false))
		}
	}

	// A package's script can also miss a file, so that message only suggests an outdated index.
	err = unfetchedIf(err, "apk update", "HTTP 404", "HTTP 5", "try again later", "network error", "could not connect",
		"DNS", "timed out", "connection aborted", "Connection refused")
	if isNotAvailable(err) {
		return err
	}

	return outdatedIf(err, "No such file")
}

func (p apk) dependencies(_ context.Context, names []string) ([]string, error) {
	g := newGraph()
	name := ""
	err := pkgmgr.Lines(p.sys, pkgmgr.ApkInstalled, func(line string) {
		switch key, value, _ := strings.Cut(line, ":"); key {
		case "P":
			name = value
			g.provides[value] = nil
		case "p":
			g.provides[name] = strings.Fields(value)
		case "D":
			g.needs[name] = strings.Fields(value)
		}
	})

	return g.dependencies(names), err
}
