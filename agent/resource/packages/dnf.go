package packages

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/slicesx"
)

// dnf is the provider for dnf 4, dnf5 and yum, with only the commands that all three have. dnf5 does not accept "--".
type dnf struct {
	sys     System
	rpm     *rpmDatabase
	program string
	options []string // for installing; see withOptions
	marks   *dnfMarks

	followsObsoletes bool     // see forPatching
	moduleFiles      []string // to watch
}

// holds returns the setting that excludes packages, which the agent uses for holds. Locking versions would require a
// plugin that most machines lack.
func (p dnf) holds() holdList {
	l := holdList{"/etc/dnf/dnf.conf", "main", []string{"exclude", "excludepkgs"}}
	if p.program == "yum" {
		l.file = "/etc/yum.conf"
	}

	return l
}

func (p dnf) read(ctx context.Context) (db database, err error) {
	db.packages, err = p.rpm.read(ctx)
	if err != nil {
		return database{}, err
	}

	db.holds, err = p.holds().read(p.sys)
	return db, err
}

func (p dnf) watch(ctx context.Context, changed func()) error {
	return p.rpm.watch(ctx, append([]string{p.holds().file}, p.moduleFiles...), changed)
}

func (p dnf) hold(_ context.Context, s status, on bool) error {
	return p.holds().set(p.sys, s.name, on)
}

// command returns a command line. With obsoletes, dnf would install the successor of the named package.
func (p dnf) command(args ...string) []string {
	argv := []string{p.program, "--setopt=*.skip_if_unavailable=1"}
	if !p.followsObsoletes {
		argv = append(argv, "--setopt=obsoletes=0")
	}

	return slices.Concat(argv, p.options, args)
}

const dnfIgnoreHolds = "--setopt=disable_excludes=main"

var dnfFoundNothing = pattern.Lazy(`(?i)no match|no enabled repo`)

// search returns the output of a command that fails if it finds nothing.
func (p dnf) search(ctx context.Context, args ...string) (string, error) {
	r, err := pkgmgr.Query(ctx, p.sys, append(p.command("-y", dnfIgnoreHolds), args...)...)
	if r.ExitCode == 1 && dnfFoundNothing().MatchString(r.Stderr+r.Stdout) {
		return "", nil
	}

	return r.Stdout, outdatedIf(err, "Unknown repo")
}

func (p dnf) versions(ctx context.Context, name string) ([]string, error) {
	all, err := p.versionsOf(ctx, []string{name})
	return all[name], err
}

func (p dnf) versionsOf(ctx context.Context, names []string) (map[string][]string, error) {
	text, err := p.search(ctx, append([]string{"list", "--showduplicates"}, names...)...)
	all := map[string][]string{}
	for _, name := range names {
		all[name] = parseDnfList(text, name)
	}

	return all, err
}

var (
	dnfListRow  = pattern.Lazy(`(?m)^(\S+\.\w+)\s+(?:0:)?(\S+-\S+)`) // yum breaks long rows
	dnfProvider = pattern.Lazy(`(?m)^(?:\d+:)?(\S+)-[^-\s]+-[^-\s]+\.\w+ +:`)
)

func parseDnfList(text, name string) (versions []string) {
	for _, row := range dnfListRow().FindAllStringSubmatch(text, -1) {
		if rpmName(row[1]) == name {
			versions = append(versions, row[2])
		}
	}

	return sorted(versions)
}

func (p dnf) providers(ctx context.Context, name string) ([]string, error) {
	text, err := p.search(ctx, "provides", name)
	return sorted(captures(dnfProvider(), text)), err
}

func (p dnf) candidate(ctx context.Context, name string) (string, error) {
	upgrade, err := p.resolve(ctx, dnfIgnoreHolds, "upgrade", name)
	return upgrade.installed[name], err
}

func (p dnf) refresh(ctx context.Context) error {
	if _, err := pkgmgr.Change(ctx, p.sys, p.program, "clean", "expire-cache"); err != nil {
		return err
	}

	_, err := pkgmgr.Change(ctx, p.sys, p.program, "-y", "--setopt=*.skip_if_unavailable=0", "makecache")
	return err
}

func (p dnf) arguments(t transaction) []string {
	switch {
	case t.install == "":
		return append([]string{dnfIgnoreHolds, fmt.Sprint("--setopt=clean_requirements_on_remove=", t.orphans), "remove"},
			t.remove...)
	case t.from.installed() && t.version == "":
		return []string{"upgrade", t.install}
	case t.from.installed() && p.program == "yum" && compareVersions(t.version, t.from.version) < 0:
		return []string{"downgrade", rpmTarget(t)}
	}

	return append([]string{"install"}, slicesx.Map(t.installations(), rpmTarget)...)
}

// withArchitectures returns t with ".x86_64" appended to each name x for which x.i686 is installed. Otherwise dnf would
// apply the name to both packages.
func withArchitectures(t transaction, installed []status) transaction {
	t.remove = slices.Clone(t.remove)
	t.others = slicesx.Map(t.others, func(other transaction) transaction { return withArchitectures(other, installed) })
	for _, s := range installed {
		name, foreign := strings.CutSuffix(s.name, "."+s.arch)
		if i := slices.Index(t.remove, name); foreign && i >= 0 {
			t.remove[i] += ".x86_64"
		}

		if foreign && t.install == name && !t.from.installed() { // an upgrade must change both
			t.install += ".x86_64"
		}
	}

	return t
}

// resolve returns the transaction that a command proposes.
func (p dnf) resolve(ctx context.Context, args ...string) (simulation, error) {
	r, err := pkgmgr.Query(ctx, p.sys, append(p.command("--assumeno"), args...)...)
	table, _, proposed := strings.Cut(r.Stdout, "\nTransaction Summary")
	if !proposed || r.ExitCode > 1 {
		return simulation{}, err
	}

	return parseDnfTransaction(table), nil
}

// dnfRow matches a heading, a row with name, architecture and version, or the package that a row replaces.
var dnfRow = pattern.Lazy(`(?m)^(?:(\w.*):$| (\S+)\s+(\w+)\s+(?:0:)?(\S+-\S+)| +replacing +(\S+))`)

func parseDnfTransaction(text string) simulation {
	result := simulation{installed: map[string]string{}, successors: map[string][]string{}}
	heading := ""
	last := "" // the package that a "replacing" line belongs to
	for _, row := range dnfRow().FindAllStringSubmatch(text, -1) {
		switch name := rpmName(row[2] + "." + row[3]); {
		case row[1] != "":
			heading = row[1]
		case strings.HasPrefix(heading, "Skip"):
		case row[5] != "":
			replaced := rpmName(row[5])
			result.removed = append(result.removed, replaced)
			result.successors[replaced] = sorted(append(result.successors[replaced], last))
		case strings.HasPrefix(heading, "Removing"):
			result.removed = append(result.removed, name)
		default:
			result.installed[name] = row[4]
			last = name
		}
	}

	// An upgrade replaces or removes an older version of the same package.
	result.removed = sorted(without(result.removed, slices.Collect(maps.Keys(result.installed))))
	maps.DeleteFunc(result.successors, func(name string, _ []string) bool { return result.installed[name] != "" })
	return result
}

func (p dnf) simulate(ctx context.Context, t transaction) ([]string, error) {
	installed, err := p.rpm.read(ctx)
	if err != nil {
		return nil, err
	}

	simulated, err := p.resolve(ctx, p.arguments(withArchitectures(t, installed))...)
	return simulated.removed, err
}

func (p dnf) commit(ctx context.Context, t transaction) error {
	installed, err := p.rpm.read(ctx)
	if err != nil {
		return err
	}

	_, err = pkgmgr.Change(ctx, p.sys, append(p.command("-y"), p.arguments(withArchitectures(t, installed))...)...)
	return unfetchedIf(err, "Error downloading", "Failed to download", "Error opening", "incorrect checksum")
}

func (p dnf) dependencies(ctx context.Context, names []string) ([]string, error) {
	return p.rpm.dependencies(ctx, names)
}

func (p dnf) automatic(ctx context.Context, names []string) ([]string, error) {
	if p.program == "yum" { // it has neither recommendations nor this command
		return names, nil
	}

	manual, err := p.userInstalled(ctx)
	return without(names, manual), err
}
