package packages

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/pattern"
)

// zypper is the provider for SUSE.
type zypper struct {
	sys     System
	rpm     *rpmDatabase
	options []string // for installing; see withOptions
}

const zypperLocks = "/etc/zypp/locks"

// Nonzero exit statuses of zypper that do not mean failure.
const (
	zypperRebootNeeded  = 102
	zypperRestartNeeded = 103
	zypperFoundNothing  = 104
	zypperSkippedRepos  = 106
)

var (
	zypperLock = pattern.Lazy(`(?m)^solvable_name:\s*(\S+)`)
	// zypperElement matches the start of a list or a package in XML. A parser for all of XML would make the agent larger.
	zypperElement   = pattern.Lazy(`<(to-[a-z-]+|solvable )([^>]*)>`)
	zypperAttribute = pattern.Lazy(`([a-z-]+)="([^"]*)"`)
	zypperProblem   = pattern.Lazy(`<(?:description|message type="error")>([^<]+)`)
)

func (p zypper) read(ctx context.Context) (database, error) {
	packages, err := p.rpm.read(ctx)
	locks, locksErr := pkgmgr.ReadFile(p.sys, zypperLocks)
	return database{packages: packages, holds: captures(zypperLock(), locks)}, errors.Join(err, locksErr)
}

func (p zypper) watch(ctx context.Context, changed func()) error {
	return p.rpm.watch(ctx, []string{zypperLocks, zypperMarks}, changed)
}

func (p zypper) change(ctx context.Context, args ...string) error {
	r, err := pkgmgr.Change(ctx, p.sys, append([]string{"zypper", "--non-interactive", "--quiet"}, args...)...)
	if slices.Contains([]int{zypperRebootNeeded, zypperRestartNeeded, zypperSkippedRepos}, r.ExitCode) {
		return nil
	}

	return err
}

func (p zypper) hold(ctx context.Context, s status, on bool) error {
	if on {
		return p.change(ctx, "addlock", "--", s.name)
	}

	return p.change(ctx, "removelock", "--", s.name)
}

func (p zypper) refresh(ctx context.Context) error { return p.change(ctx, "refresh") }

// solvable is a package in zypper's output.
type solvable struct{ list, name, version string }

func parseSolvables(text string) (all []solvable) {
	list := ""
	for _, element := range zypperElement().FindAllStringSubmatch(text, -1) {
		if element[1] != "solvable " {
			list = element[1]
			continue
		}

		values := zypperAttributes(element[2])
		all = append(all, solvable{list, rpmName(values["name"] + "." + values["arch"]), values["edition"]})
	}

	return all
}

func zypperAttributes(element string) map[string]string {
	values := map[string]string{}
	for _, attribute := range zypperAttribute().FindAllStringSubmatch(element, -1) {
		values[attribute[1]] = attribute[2]
	}

	return values
}

// query runs zypper with XML output, without refreshing the index, and returns the packages that it lists. With
// ignoreHolds it uses a copy of zypp.conf that disables package locks. If zypper fails, the error contains the problems
// that it reported.
func (p zypper) query(ctx context.Context, ignoreHolds bool, args ...string) ([]solvable, error) {
	c := pkgmgr.Command(append([]string{"zypper", "--non-interactive", "--no-refresh", "--xmlout"}, args...)...)
	if ignoreHolds { // there is no option for this
		const conf = "/run/muster-zypp.conf"
		text, err := pkgmgr.ReadFile(p.sys, "/etc/zypp/zypp.conf")
		if err != nil {
			return nil, err
		}

		if err := writeSettings(p.sys, conf, text+"\n[main]\nlocksfile.apply = false\n"); err != nil {
			return nil, err
		}

		c.Env = append(c.Env, "ZYPP_CONF="+conf)
	}

	r, err := pkgmgr.Run(ctx, p.sys, c)
	if err == nil ||
		slices.Contains([]int{zypperRebootNeeded, zypperRestartNeeded, zypperFoundNothing, zypperSkippedRepos}, r.ExitCode) {
		return parseSolvables(r.Stdout), nil
	}

	if problems := captures(zypperProblem(), r.Stdout); len(problems) > 0 {
		unescape := strings.NewReplacer("&apos;", "'", "&quot;", `"`, "&lt;", "<", "&gt;", ">", "&amp;", "&")
		text := unescape.Replace(strings.Join(problems, "; "))
		err = fmt.Errorf("zypper refuses the change: %.1000s", strings.Join(strings.Fields(text), " "))
	}

	return nil, err
}

func (p zypper) search(ctx context.Context, name string) ([]solvable, error) {
	return p.query(ctx, false, "search", "--details", "--type=package", "--provides", "--match-exact",
		"--case-sensitive", "--", rpmArch().ReplaceAllString(name, ""))
}

func (p zypper) versions(ctx context.Context, name string) (versions []string, err error) {
	found, err := p.search(ctx, name)
	for _, s := range found {
		if s.name == name {
			versions = append(versions, s.version)
		}
	}

	return sorted(versions), err
}

func (p zypper) providers(ctx context.Context, name string) (names []string, err error) {
	found, err := p.search(ctx, name)
	for _, s := range found {
		if rpmArch().FindString(s.name) == rpmArch().FindString(name) {
			names = append(names, s.name)
		}
	}

	return sorted(names), err
}

func (p zypper) candidate(ctx context.Context, name string) (string, error) {
	found, err := p.query(ctx, true, p.arguments(transaction{install: name}, "--dry-run")...)
	for _, s := range found {
		if s.name == name && s.list != "to-remove" {
			return s.version, nil
		}
	}

	return "", err
}

func (p zypper) arguments(t transaction, options ...string) []string {
	verb := []string{"remove", "--no-clean-deps"}
	names := t.remove
	if t.orphans {
		verb[1] = "--clean-deps"
	}

	if t.install != "" {
		verb = append([]string{"install", "--no-force-resolution"}, p.options...)
		names = []string{t.target("=")}
	}

	if t.version != "" {
		verb = append(verb, "--oldpackage")
	}

	return slices.Concat(verb, options, []string{"--name", "--"}, names)
}

func (p zypper) simulate(ctx context.Context, t transaction) (removed []string, err error) {
	found, err := p.query(ctx, t.install == "", p.arguments(t, "--dry-run")...)
	for _, s := range found {
		if s.list == "to-remove" {
			removed = append(removed, s.name)
		}
	}

	return sorted(removed), outdatedIf(zypperUnfetched(err), "not found by its alias") // a dry run downloads
}

func (p zypper) commit(ctx context.Context, t transaction) error {
	return zypperUnfetched(p.change(ctx, append([]string{"--no-refresh"}, p.arguments(t)...)...))
}

func zypperUnfetched(err error) error {
	return unfetchedIf(err, "not found on medium", "Download (curl) error", "Timeout exceeded", "is temporarily")
}

func (p zypper) dependencies(ctx context.Context, names []string) ([]string, error) {
	return p.rpm.dependencies(ctx, names)
}

func (p zypper) automatic(_ context.Context, names []string) ([]string, error) {
	text, err := pkgmgr.ReadFile(p.sys, zypperMarks)
	return without(names, without(names, strings.Split(text, "\n"))), err
}
