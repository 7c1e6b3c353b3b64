package packages

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
	"github.com/muster-hq/muster/internal/resourcetype/version"
)

// offers implements updater. It returns the available updates by package name. It reads the candidates from apt-cache
// policy, and then simulates a full upgrade in which the packages in keep stay at their versions. A candidate that the
// simulation would not install is marked as kept back, unless it is phased (released to only some machines so far).
func (p aptGet) offers(ctx context.Context, installed map[string]status, keep []status) (map[string]offer, error) {
	// Without package names, apt-cache policy lists the repositories.
	text, err := p.query(ctx, "apt-cache", "policy", apt.NoStatusCache)
	if err != nil {
		return nil, err
	}

	sources := parseSources(text)
	if len(sources) == 0 {
		return nil, errors.New("apt has no package index: the machine has no repositories, or their lists were deleted")
	}

	text, err = p.query(ctx, append([]string{"apt-cache", "policy", exactNames, apt.NoStatusCache, "--"},
		slices.Sorted(maps.Keys(installed))...)...)
	offers := parseOffers(text, sources)
	if err != nil || len(offers) == 0 {
		return nil, err
	}

	possible, err := p.simulateArguments(ctx, upgradeArguments([]string{"--with-new-pkgs", "upgrade"}, nil, keep))
	for name, o := range offers {
		if possible.installed[name] == o.version {
			o.held = ""
		} else if o.held == "" {
			o.held = patch.KeptBack
		}

		offers[name] = o
	}

	return offers, err
}

// unclassifiedReason implements updater. apt knows a security update only by the suite that it comes from.
func (p aptGet) unclassifiedReason(ctx context.Context) (string, error) {
	text, err := p.query(ctx, "apt-cache", "policy", apt.NoStatusCache)
	if err != nil || slices.Contains(slices.Collect(maps.Values(parseSources(text))), true) {
		return "", err
	}

	return "none of its apt sources is a security suite", nil
}

var (
	aptSource          = pattern.Lazy(`^ +-?\d+ (\S*[:/].*)$`)
	aptSecurityRelease = pattern.Lazy(`(?i)^ +release (.*,)?[anl]=[^,]*security`)
	aptVersion         = pattern.Lazy(`^ (?:\*\*\*|   ) (\S+) (-?\d+)( \(phased)?`)
)

// parseSources returns the indexes in the output of apt-cache policy, and whether each is for security.
func parseSources(text string) map[string]bool {
	sources := map[string]bool{}
	last := ""
	text, _, _ = strings.Cut(text, "Pinned packages:")
	for line := range strings.SplitSeq(text, "\n") {
		if m := aptSource().FindStringSubmatch(line); m != nil {
			last = m[1]
			sources[last] = false
		} else if aptSecurityRelease().MatchString(line) {
			sources[last] = true
		}
	}

	delete(sources, pkgmgr.DpkgStatus)
	return sources
}

// parseOffers returns the candidates in the output of apt-cache policy that are newer than the installed version.
// security says which sources carry security updates.
//
// An update counts as a security update if any newer version comes from such a source, even if the candidate does not.
// A fix is copied to the main suite, and later versions there still contain it.
func parseOffers(text string, security map[string]bool) map[string]offer {
	offers := map[string]offer{}
	var name, installed, listedVersion string
	for line := range strings.SplitSeq(text, "\n") {
		o, offered := offers[name]
		key, value, _ := strings.Cut(strings.TrimSpace(line), ": ")
		switch {
		// An unindented "NAME:" starts the next package.
		case !strings.HasPrefix(line, " "):
			name = strings.TrimSuffix(line, ":")
			listedVersion = ""
			continue
		case key == "Installed":
			installed = value
			continue
		case key == "Candidate" && value != "(none)" && version.Debian(value, installed) > 0:
			o.version = value
		case !offered:
			continue
		}

		// The version table has a line for each version with its priority, followed by a line for each of its sources.
		if m := aptVersion().FindStringSubmatch(line); m != nil {
			listedVersion = m[1]
			if priority, _ := strconv.Atoi(m[2]); priority > 0 {
				o.allowed = append(o.allowed, listedVersion)
			}

			if listedVersion == o.version && m[3] != "" {
				o.held = patch.Phased
			}
		} else if m := aptSource().FindStringSubmatch(line); m != nil &&
			security[m[1]] && version.Debian(listedVersion, installed) > 0 {
			o.security = true
		}

		offers[name] = o
	}

	return offers
}

// upgradeArguments returns the arguments of apt-get for upgrades. It lists the packages in keep with their installed
// versions, so that apt cannot change them.
func upgradeArguments(verb []string, upgrades []patch.Upgrade, keep []status) []string {
	args := slices.Concat([]string{exactNames, "--only-upgrade"}, verb, []string{"--"})
	for _, u := range upgrades {
		args = append(args, u.Name+"="+u.After)
	}

	for _, s := range keep {
		args = append(args, s.name+"="+s.version)
	}

	return args
}

var aptInstalls = pattern.Lazy(`(?m)^Inst (\S+) (?:\[\S+\] )?\((\S+)`)

func (p aptGet) simulateArguments(ctx context.Context, args []string) (simulation, error) {
	r, err := p.sys.Run(ctx, sys.Command{
		Limit: listLimit,
		Argv:  slices.Concat(apt.Get(p.lockWait), []string{"--simulate"}, args),
	})
	if err != nil {
		return simulation{}, err
	}

	if r.ExitCode != 0 {
		return simulation{}, fmt.Errorf("apt refuses the updates: %s", apt.ErrorText(r))
	}

	installed := map[string]string{}
	for _, m := range aptInstalls().FindAllStringSubmatch(r.Stdout, -1) {
		installed[m[1]] = m[2]
	}

	return simulation{installed: installed, removed: parseRemoved(r.Stdout)}, nil
}

func (p aptGet) simulateUpgrades(ctx context.Context, upgrades []patch.Upgrade, keep []status) (simulation, error) {
	return p.simulateArguments(ctx, upgradeArguments([]string{"install"}, upgrades, keep))
}

// commitUpgrades implements updater. apt marks a package named on the command line as manually installed and would
// never remove it again, so commitUpgrades restores the automatic marks afterwards.
func (p aptGet) commitUpgrades(ctx context.Context, upgrades []patch.Upgrade, keep []status) error {
	automatic, err := p.query(ctx, "apt-mark", "showauto", apt.NoStatusCache)
	if err != nil {
		return err
	}

	err = p.run(ctx,
		append(apt.Get(p.lockWait), upgradeArguments([]string{"--no-remove", "install"}, upgrades, keep)...), false)
	if automatic == "" {
		return err
	}

	_, unmarked := pkgmgr.Change(ctx, p.sys,
		append([]string{"apt-mark", "auto", exactNames, apt.NoStatusCache, "--"}, strings.Fields(automatic)...)...)
	return errors.Join(err, unmarked)
}

// finish implements finisher. A package whose files are incomplete must be unpacked again, and dpkg can configure the
// others.
func (p aptGet) finish(ctx context.Context, unfinished []status) error {
	var damaged []patch.Upgrade
	for _, s := range unfinished {
		if s.state == halfInstalled {
			damaged = append(damaged, patch.Upgrade{Name: s.name, After: s.version})
		}
	}

	if len(damaged) > 0 {
		args := upgradeArguments([]string{"--no-remove", "--reinstall", "install"}, damaged, nil)
		if err := p.run(ctx, append(apt.Get(p.lockWait), args...), false); err != nil {
			return err
		}
	}

	r, err := p.configureAll(ctx)
	if err == nil && r.ExitCode != 0 {
		return fmt.Errorf("dpkg failed: %s", apt.ErrorText(r))
	}

	return err
}
