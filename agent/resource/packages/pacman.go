package packages

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/pattern"
)

// pacman is the provider for Arch Linux.
type pacman struct{ sys System }

// pacmanCache has the only older versions: a repository has one version of each package.
const pacmanCache = "/var/cache/pacman/pkg"

func (pacman) holds() holdList { return holdList{pkgmgr.PacmanConf, "options", []string{"IgnorePkg"}} }

var pacmanDBPath = pattern.Lazy(`(?m)^[ \t]*DBPath[ \t]*=[ \t]*(\S+)`)

// checkDatabase returns an error if pacman keeps its database where the agent does not look, so that all packages would
// seem missing.
func (p pacman) checkDatabase() error {
	conf, err := pkgmgr.ReadFile(p.sys, pkgmgr.PacmanConf)
	for _, dir := range captures(pacmanDBPath(), conf) {
		if usual := path.Dir(pkgmgr.PacmanLocal); path.Clean(dir) != usual {
			return fmt.Errorf(
				"%s sets DBPath to %s, but the agent reads only %s: move the database there and remove the setting",
				pkgmgr.PacmanConf, dir, usual)
		}
	}

	return err
}

// read implements provider. It reads pacman's local database directly, which has one directory per package, named
// NAME-VERSION-RELEASE. The "desc" file in it has blocks of a %FIELD% line and its values, separated by empty lines.
func (p pacman) read(context.Context) (db database, err error) {
	if err := p.checkDatabase(); err != nil {
		return db, err
	}

	entries, err := p.sys.ReadDir(pkgmgr.PacmanLocal)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return db, err
	}

	for _, entry := range sorted(entries) {
		s := status{state: halfInstalled} // until pacman has written the description
		s.name, s.version = pkgmgr.CutVersion(entry)
		if s.name == "" {
			continue
		}

		field := ""
		err := pkgmgr.Lines(p.sys, path.Join(pkgmgr.PacmanLocal, entry, "desc"), func(line string) {
			switch {
			// An empty line ends a block, and the next line names a field.
			case field == "" || line == "":
				s.state = fullyInstalled
				field = line
			case field == "%ARCH%":
				s.arch = line
			case field == "%PROVIDES%":
				s.provides = append(s.provides, bareName(line))
			}
		})
		if err != nil {
			return db, err
		}

		db.packages = append(db.packages, s)
	}

	db.holds, err = p.holds().read(p.sys)
	return db, err
}

func (p pacman) watch(ctx context.Context, changed func()) error {
	return p.sys.Watch(ctx, []string{pkgmgr.PacmanLock, pkgmgr.PacmanConf}, func(string) { changed() })
}

func (p pacman) hold(_ context.Context, s status, on bool) error {
	return p.holds().set(p.sys, s.name, on)
}

func (p pacman) refresh(ctx context.Context) error {
	_, err := pkgmgr.Change(ctx, p.sys, "pacman", "--noconfirm", "-Syy")
	return err
}

var pacmanSection = pattern.Lazy(`(?m)^\[(.+)\]`)

// run runs pacman with args. It hides repositories whose index was never fetched, because pacman would otherwise refuse
// to install anything. changes says that the command modifies the machine, so it must continue if the agent dies.
func (p pacman) run(ctx context.Context, changes bool, args ...string) (sys.Result, error) {
	all, err := pkgmgr.ReadFile(p.sys, pkgmgr.PacmanConf)
	if err != nil {
		return sys.Result{}, err
	}

	usable := all
	for _, name := range without(captures(pacmanSection(), all), []string{"options"}) {
		if _, err := p.sys.Lstat("/var/lib/pacman/sync/" + name + ".db"); errors.Is(err, fs.ErrNotExist) {
			before, _, after := pkgmgr.CutSection(usable, name)
			usable = before + after
		}
	}

	conf := pkgmgr.PacmanConf
	if usable != all {
		conf = "/run/muster-pacman.conf"
		if err := writeSettings(p.sys, conf, usable); err != nil {
			return sys.Result{}, err
		}
	}

	c := pkgmgr.Command(append([]string{"pacman", "--noconfirm", "--config", conf}, args...)...)
	c.OutlivesAgent = changes
	return pkgmgr.Run(ctx, p.sys, c)
}

// pacmanInfo is a package in the output of pacman -Si.
type pacmanInfo struct {
	target, name, version      string
	provides, conflicts, needs []string
}

// parsePacmanInfo parses the output of pacman -Si or -Qi, which has one paragraph of "Key : value" lines per package.
func parsePacmanInfo(text string) (all []pacmanInfo) {
	for paragraph := range strings.SplitSeq(text, "\n\n") {
		values := map[string]string{}
		for line := range strings.Lines(paragraph) {
			if key, value, _ := strings.Cut(line, ":"); strings.TrimSpace(value) != "None" {
				values[strings.TrimRight(key, " ")] = strings.TrimSpace(value)
			}
		}

		if name := values["Name"]; name != "" {
			all = append(all, pacmanInfo{
				target:    values["Repository"] + "/" + name,
				name:      name,
				version:   values["Version"],
				provides:  strings.Fields(values["Provides"]),
				conflicts: strings.Fields(values["Conflicts With"]),
				needs:     strings.Fields(values["Depends On"]),
			})
		}
	}

	return all
}

func (p pacman) info(ctx context.Context, names []string) ([]pacmanInfo, error) {
	if len(names) == 0 {
		return nil, nil
	}

	r, err := p.run(ctx, false, append([]string{"-Si", "--"}, names...)...)
	return parsePacmanInfo(r.Stdout), err
}

// search returns at least the packages that have or provide a name, in the order of the repositories.
func (p pacman) search(ctx context.Context, name string) ([]pacmanInfo, error) {
	r, err := p.run(ctx, false, "-Ssq", "--", "^"+regexp.QuoteMeta(name)+"$")
	if err != nil && !pacmanFoundNothing(r) {
		return nil, err
	}

	return p.info(ctx, sorted(strings.Fields(r.Stdout)))
}

// offers returns the versions of a package in the repositories, followed by the versions in pacman's cache. A cached
// file counts only if it has a signature or the machine accepts unsigned packages. The cache also keeps downloads that
// pacman rejected as unsigned, and pacman -U would install them.
func (p pacman) offers(ctx context.Context, name string) ([]pacmanInfo, error) {
	all, err := p.search(ctx, name)
	if err != nil {
		return nil, err
	}

	files, err := p.sys.ReadDir(pacmanCache)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}

	conf, err := pkgmgr.ReadFile(p.sys, pkgmgr.PacmanConf)
	if err != nil {
		return nil, err
	}

	for _, file := range files {
		match := pacmanArchive().FindStringSubmatch(file)
		if match != nil && match[1] == name && (slices.Contains(files, file+".sig") || pacmanUnsigned().MatchString(conf)) {
			all = append(all, pacmanInfo{target: path.Join(pacmanCache, file), name: match[1], version: match[2]})
		}
	}

	return slices.DeleteFunc(all, func(i pacmanInfo) bool { return i.name != name }), nil
}

// pacmanUnsigned matches a setting by which the machine accepts unsigned packages from a repository.
var pacmanUnsigned = pattern.Lazy(`(?m)^\s*SigLevel\s*=[\w \t]*\b(Package)?(Never|Optional)\b`)

var pacmanArchive = pattern.Lazy(`^(.+)-([^-]+-[^-]+)-\w+\.pkg\.tar\.(zst|xz|gz)$`)

func (p pacman) versions(ctx context.Context, name string) (versions []string, err error) {
	offers, err := p.offers(ctx, name)
	for _, i := range offers {
		versions = append(versions, i.version)
	}

	return sorted(versions), err
}

func (p pacman) providers(ctx context.Context, name string) (names []string, err error) {
	found, err := p.search(ctx, name)
	for _, i := range found {
		if i.name == name || slices.ContainsFunc(i.provides, func(provided string) bool {
			return bareName(provided) == name
		}) {
			names = append(names, i.name)
		}
	}

	return sorted(names), err
}

func (p pacman) candidate(ctx context.Context, name string) (string, error) {
	r, err := p.run(ctx, false, "-Qu", "--", name)
	if f := strings.Fields(r.Stdout); len(f) >= 4 { // NAME OLD -> NEW
		return f[3], nil
	}

	if r.ExitCode == 1 && !strings.Contains(r.Stderr, "error:") {
		return "", nil
	}

	return "", err
}

func (p pacman) arguments(ctx context.Context, t transaction) ([]string, error) {
	switch {
	case t.orphans:
		return append([]string{"-R", "--recursive", "--"}, t.remove...), nil
	case t.install == "":
		return append([]string{"-R", "--"}, t.remove...), nil
	case t.version == "":
		return []string{"-S", "--", t.install}, nil
	}

	offers, err := p.offers(ctx, t.install)
	switch i := slices.IndexFunc(offers, func(i pacmanInfo) bool { return i.version == t.version }); {
	case i < 0:
		return nil, cmp.Or[error](err, &notAvailableError{"version " + t.version + " is no longer available"})
	case path.IsAbs(offers[i].target):
		return []string{"-U", "--", offers[i].target}, nil
	default:
		return []string{"-S", "--", offers[i].target}, nil
	}
}

// simulate implements provider. For a removal it returns the packages that would go too. For an installation it refuses
// partial upgrades, and returns the installed packages that conflict with the new ones.
func (p pacman) simulate(ctx context.Context, t transaction) ([]string, error) {
	args, err := p.arguments(ctx, t)
	if err != nil {
		return nil, err
	}

	if t.install == "" {
		args = append([]string{"--cascade"}, args...)
	}

	r, err := p.run(ctx, false, append([]string{"--print", "--print-format=%n"}, args...)...)
	switch names := sorted(strings.Fields(r.Stdout)); {
	case err != nil:
		return nil, outdatedIf(err, "target not found", "no usable package", "unable to satisfy")
	case t.install == "":
		return names, nil
	default:
		if err := p.refusePartialUpgrade(ctx, t.install, names); err != nil || args[0] == "-U" {
			return nil, err
		}

		return p.conflicts(ctx, names)
	}
}

// refusePartialUpgrade returns an error if installing target would upgrade a dependency that another outdated package
// needs too. names lists all packages of the transaction. Such a partial upgrade can break that package, because Arch
// Linux keeps no old libraries and few packages declare the versions they need.
func (p pacman) refusePartialUpgrade(ctx context.Context, target string, names []string) error {
	r, err := p.run(ctx, false, "-Quq")
	if err != nil && !pacmanFoundNothing(r) {
		return err
	}

	outdated := strings.Fields(r.Stdout)
	left := without(outdated, names)
	upgraded := without(without(outdated, left), []string{target})
	if len(upgraded) == 0 {
		return nil
	}

	needed, err := p.dependencies(ctx, left)
	if shared := without(upgraded, without(upgraded, needed)); len(shared) > 0 {
		return fmt.Errorf("this would upgrade %s without other packages that need it, which may break them; "+
			"run pacman -Syu on the machine first", strings.Join(shared, ", "))
	}

	return err
}

func pacmanFoundNothing(r sys.Result) bool {
	return r.ExitCode == 1 && (!strings.Contains(r.Stderr, "error:") || strings.Contains(r.Stderr, "no usable package"))
}

// conflicts returns the installed packages that new ones declare a conflict with, which --print ignores. pacman refuses
// other conflicts when it runs.
func (p pacman) conflicts(ctx context.Context, names []string) (found []string, err error) {
	infos, err := p.info(ctx, names)
	db, readErr := p.read(ctx)
	for _, i := range infos {
		for _, s := range db.packages {
			if slices.Contains(i.conflicts, s.name) || len(without(s.provides, i.conflicts)) < len(s.provides) {
				found = append(found, s.name)
			}
		}
	}

	return sorted(without(found, names)), errors.Join(err, readErr)
}

// commit implements provider. It first removes the packages that the simulation listed, and then installs.
func (p pacman) commit(ctx context.Context, t transaction) error {
	if len(t.removed) > 0 { // by name, so that no other package can go
		argv := []string{"pacman", "--noconfirm", "-R"}
		if t.purge {
			argv = append(argv, "--nosave")
		}

		if _, err := pkgmgr.Change(ctx, p.sys, slices.Concat(argv, []string{"--"}, t.removed)...); err != nil {
			return err
		}
	}

	if t.install == "" {
		return nil
	}

	return unfetchedIf(p.runTransaction(ctx, t), "failed retrieving file", "failed to retrieve")
}

func (p pacman) runTransaction(ctx context.Context, t transaction) error {
	args, err := p.arguments(ctx, t)
	if err != nil {
		return err
	}

	_, err = p.run(ctx, true, args...)
	return err
}

func (p pacman) dependencies(ctx context.Context, names []string) ([]string, error) {
	r, err := p.run(ctx, false, "-Qi")
	g := newGraph()
	for _, i := range parsePacmanInfo(r.Stdout) {
		g.provides[i.name] = i.provides
		g.needs[i.name] = i.needs
	}

	return g.dependencies(names), err
}
