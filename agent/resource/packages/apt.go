package packages

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype/pkgname"
	"github.com/muster-hq/muster/internal/sleep"
)

const (
	queryTries = 10
	retryPause = 300 * time.Millisecond
	// exactNames keeps apt from reading an unknown name as a regular expression.
	exactNames = "-oAPT::Cmd::Pattern-Only=true"
	// unknownRelease is in the error for a target release that the index lacks.
	unknownRelease = "is invalid for APT::Default-Release"
)

// aptGet is the provider for Debian.
type aptGet struct {
	sys      System
	cache    *dpkgCache
	lockWait time.Duration
	options  []string // for installing; see withOptions
}

// query returns the output of apt-cache or apt-mark. It retries while dpkg is replacing the files that they read ("out
// of sync").
func (p aptGet) query(ctx context.Context, argv ...string) (string, error) {
	for try := 1; ; try++ {
		r, err := p.sys.Run(ctx, sys.Command{Argv: argv, Limit: listLimit})
		if err != nil || r.ExitCode == 0 || strings.Contains(r.Stderr, "E: No packages found") {
			return r.Stdout, err
		}

		if try == queryTries || !strings.Contains(r.Stderr, "out of sync") {
			return "", fmt.Errorf("%s %s failed: %s", argv[0], argv[1], apt.ErrorText(r))
		}

		if !sleep.For(ctx, retryPause) {
			return "", fmt.Errorf("%s %s: %w", argv[0], argv[1], ctx.Err())
		}
	}
}

// candidate returns the version that apt would install, or "".
func (p aptGet) candidate(ctx context.Context, name string) (string, error) {
	text, err := p.query(ctx,
		slices.Concat([]string{"apt-cache", "policy", exactNames}, p.options, []string{"--", name})...)
	return parseCandidate(text, name), outdatedIf(err, unknownRelease)
}

// parseCandidate ignores a response about another package: apt falls back to foreign architectures.
func parseCandidate(text, name string) string {
	if !strings.HasPrefix(text, name+":\n") {
		return ""
	}

	_, rest, _ := strings.Cut(text, "Candidate:")
	if words := strings.Fields(rest); len(words) > 0 && words[0] != "(none)" {
		return words[0]
	}

	return ""
}

// providers returns the packages of the same architecture that provide a virtual package.
func (p aptGet) providers(ctx context.Context, name string) ([]string, error) {
	text, err := p.query(ctx, "apt-cache", "showpkg", exactNames, "--", name)
	return parseProviders(text, name), err
}

func parseProviders(text, name string) []string {
	if !strings.HasPrefix(text, "Package: "+name+"\n") {
		return nil
	}

	_, wantedArch, _ := strings.Cut(name, ":")
	_, rest, _ := strings.Cut(text, "\nReverse Provides:")
	var names []string
	for line := range strings.Lines(rest) {
		provider, _, _ := strings.Cut(strings.TrimSpace(line), " ")
		if _, arch, _ := strings.Cut(provider, ":"); provider != "" && arch == wantedArch {
			names = append(names, provider)
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// parseMadison returns the versions of a package from lines "name | version | source".
func parseMadison(text, name string) []string {
	var have []string
	for line := range strings.Lines(text) {
		f := strings.Split(line, "|")
		if len(f) < 3 || strings.TrimSpace(f[0]) != name {
			continue
		}

		if v := strings.TrimSpace(f[1]); !slices.Contains(have, v) {
			have = append(have, v)
		}
	}

	return have
}

func (p aptGet) versions(ctx context.Context, name string) ([]string, error) {
	all, err := p.versionsOf(ctx, []string{name})
	return all[name], err
}

func (p aptGet) versionsOf(ctx context.Context, names []string) (map[string][]string, error) {
	text, err := p.query(ctx, append([]string{"apt-cache", "madison", exactNames, "--"}, names...)...)
	all := map[string][]string{}
	for _, name := range names {
		all[name] = parseMadison(text, name)
	}

	return all, err
}

func (p aptGet) watch(ctx context.Context, changed func()) error {
	return p.sys.Watch(ctx, []string{pkgmgr.DpkgStatus, aptMarks}, func(string) { changed() })
}

func (p aptGet) refresh(ctx context.Context) error {
	return apt.Update(ctx, p.sys, p.lockWait, "-o", "APT::Update::Error-Mode=any")
}

func (p aptGet) hold(ctx context.Context, s status, on bool) error {
	verb := "unhold"
	if on {
		verb = "hold"
	}

	_, err := pkgmgr.Change(ctx, p.sys, "apt-mark", verb, exactNames, apt.NoStatusCache, "--", s.name)
	return err
}

// arguments returns the arguments of apt-get for a transaction.
func (p aptGet) arguments(t transaction) []string {
	switch {
	case t.orphans:
		return append([]string{"--auto-remove", "remove", "--"}, t.remove...)
	case t.purge:
		return append([]string{"purge", "--"}, t.remove...)
	case t.install == "":
		return append([]string{"remove", "--"}, t.remove...)
	}

	var options, targets []string
	for _, one := range t.installations() {
		switch one.from.state {
		case configFiles: // dpkg would not bring back configuration files that were deleted after the removal
			options = append(options, "-oDpkg::Options::=--force-confmiss")
		case halfInstalled:
			options = append(options, "--reinstall")
		}

		if one.version != "" {
			options = append(options, "--allow-downgrades")
		}

		targets = append(targets, one.target("="))
	}

	return slices.Concat(sorted(options), p.options, []string{"install", "--"}, targets)
}

func (p aptGet) commit(ctx context.Context, t transaction) error {
	argv := apt.Get(p.lockWait)
	if t.install != "" && len(t.removed) == 0 { // there was no simulation, or it may be outdated
		argv = append(argv, "--no-remove")
	}

	return p.run(ctx, append(argv, p.arguments(t)...), t.from.incomplete())
}

// run runs apt-get. If apt refuses because an earlier dpkg was interrupted, it completes that run and retries.
// incomplete says that the package is partly installed, in which case pending configuration is completed afterwards
// too.
func (p aptGet) run(ctx context.Context, argv []string, incomplete bool) error {
	r, err := apt.Run(ctx, p.sys, argv...)
	if err != nil {
		return err
	}

	if r.ExitCode != 0 && strings.Contains(r.Stderr, "dpkg was interrupted") {
		if err := p.configurePending(ctx); err != nil {
			return err
		}

		r, err = apt.Run(ctx, p.sys, argv...)
	}

	switch {
	case err != nil:
		return err
	case r.ExitCode == 0 && incomplete: // apt does not run pending triggers if it has nothing else to do
		return p.configurePending(ctx)
	case r.ExitCode == 0:
		return nil
	case strings.Contains(r.Stderr, "E: Failed to fetch"):
		return resource.DownloadError(&notAvailableError{"apt-get failed: " + apt.ErrorText(r)})
	}

	return fmt.Errorf("apt-get failed: %s", apt.ErrorText(r))
}

// configurePending lets dpkg finish configuring the packages it has unpacked. A package that fails is not an error,
// because it may be the one that is about to be removed or reinstalled.
func (p aptGet) configurePending(ctx context.Context) error {
	_, err := p.configureAll(ctx)
	return err
}

func (p aptGet) configureAll(ctx context.Context) (sys.Result, error) {
	return apt.Run(ctx, p.sys, "dpkg", "--force-confdef", "--force-confold", "--configure", "-a")
}

// simulate returns the packages that apt-get would remove for t. A removal is simulated as if nothing were on hold, and
// the caller decides about holds. If apt refuses, the error names the packages in the way.
func (p aptGet) simulate(ctx context.Context, t transaction) ([]string, error) {
	args := p.arguments(t)
	if t.install == "" {
		args = append([]string{"--ignore-hold", "--allow-change-held-packages"}, args...)
	}

	r, err := p.sys.Run(ctx, sys.Command{
		Limit: listLimit,
		Argv:  slices.Concat(apt.Get(p.lockWait), []string{"--simulate"}, args),
	})
	if err != nil {
		return nil, err
	}

	if r.ExitCode == 0 {
		return parseRemoved(r.Stdout), nil
	}

	if held := parseSection(r.Stdout, "held packages will be changed:"); held != "" {
		return nil, heldError(pkgname.Apt, held)
	}

	if removed := parseSection(r.Stdout, "will be REMOVED:"); removed != "" {
		return nil, fmt.Errorf("this would remove %s, and apt refuses: %s", removed, apt.ErrorText(r))
	}

	// If the index lacks the target release, the caller refreshes the index and retries.
	return nil, outdatedIf(fmt.Errorf("apt refuses the change: %s", apt.ErrorText(r)), unknownRelease)
}

// parseRemoved returns the packages that a simulation removes and does not install again.
func parseRemoved(text string) []string {
	var names []string
	for line := range strings.Lines(text) {
		switch f := strings.Fields(line); {
		case len(f) < 2:
		case f[0] == "Remv" || f[0] == "Purg":
			names = append(names, f[1])
		case f[0] == "Inst":
			names = without(names, f[1:2])
		}
	}

	slices.Sort(names)
	return slices.Compact(names)
}

// parseSection returns the indented words below a heading of apt-get.
func parseSection(text, heading string) string {
	_, rest, _ := strings.Cut(text, heading+"\n")
	var words []string
	for line := range strings.Lines(rest) {
		if !strings.HasPrefix(line, " ") {
			break
		}

		words = append(words, strings.Fields(line)...)
	}

	return strings.Join(words, " ")
}

// dependencies returns the automatically installed packages that the named ones need or recommend. These may be removed
// together with them. For example, a server may pull in a plugin that in turn depends on the server.
func (p aptGet) dependencies(ctx context.Context, names []string) ([]string, error) {
	tree, err := p.query(ctx, append([]string{
		"apt-cache", "depends", exactNames, apt.NoStatusCache, "--recurse", "--installed", "--no-suggests",
		"--no-conflicts", "--no-breaks", "--no-replaces", "--no-enhances", "--",
	}, names...)...)
	if err != nil {
		return nil, err
	}

	automatic, err := p.query(ctx, "apt-mark", "showauto", apt.NoStatusCache)
	lines := strings.Split(tree, "\n") // each package of the tree has a line with only its name
	return slices.DeleteFunc(strings.Fields(automatic), func(name string) bool {
		return !slices.Contains(lines, name)
	}), err
}
