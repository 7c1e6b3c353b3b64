package packages

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// dnfHasUpdates is the exit status of check-update if it lists any.
const dnfHasUpdates = 100

// forPatching returns a provider that lets successors replace packages, as a plain dnf upgrade does.
func (p dnf) forPatching() dnf {
	p.followsObsoletes = true
	return p
}

// checkUpdate returns the newest versions and the successors in the cached index, also of excluded packages.
func (p dnf) checkUpdate(ctx context.Context, options ...string) (map[string]offer, error) {
	r, err := pkgmgr.Query(ctx, p.sys,
		append(p.command("-q", "-C", "--setopt=*.skip_if_unavailable=0", dnfIgnoreHolds, "check-update"), options...)...)
	if err != nil && r.ExitCode != dnfHasUpdates {
		return nil, err
	}

	return parseCheckUpdate(r.Stdout), nil
}

// dnfObsoleteRow matches a successor, or one of the indented packages below it that it replaces. yum continues a long
// row on an indented line, which starts with a version and so doesn't match.
var dnfObsoleteRow = pattern.Lazy(`(?m)^( *)(\S+\.\w+)\s+(?:0:)?(\S+-\S+)`)

func parseCheckUpdate(text string) map[string]offer {
	offers := map[string]offer{}
	upgrades, obsoletes, _ := strings.Cut(text, "Obsoleting ")
	for _, row := range dnfListRow().FindAllStringSubmatch(upgrades, -1) {
		offers[rpmName(row[1])] = offer{version: row[2]}
	}

	var successor patch.Upgrade
	for _, row := range dnfObsoleteRow().FindAllStringSubmatch(obsoletes, -1) {
		name := rpmName(row[2])
		if row[1] == "" {
			successor = patch.Upgrade{Name: name, After: row[3]}
		} else if o := offers[name]; successor.Name != "" && successor.Name != name {
			o.successors = append(o.successors, successor)
			offers[name] = o
		}
	}

	return offers
}

// offers implements updater. It lists the updates in the cached index, and then simulates a full upgrade. An update
// that the simulation would not install is marked as kept back.
func (p dnf) offers(ctx context.Context, _ map[string]status, keep []status) (map[string]offer, error) {
	p = p.forPatching()
	offers, err := p.checkUpdate(ctx)
	if err != nil || len(offers) == 0 {
		return nil, err
	}

	security, err := p.checkUpdate(ctx, "--security")
	if err != nil {
		return nil, err
	}

	possible, err := p.resolve(ctx, append([]string{"-C", "--setopt=best=0"}, p.upgradeArguments(nil, keep)...)...)
	for name, o := range offers {
		_, o.security = security[name]
		switch {
		case len(possible.successors[name]) > 0:
			o.successors = possible.successorsOf(name)
		case possible.installed[name] != "":
			o.version = possible.installed[name]
			o.successors = nil
		default:
			o.held = patch.KeptBack
		}

		offers[name] = o
	}

	return offers, err
}

// dnfAdvisedPackage matches the package in a row of dnf updateinfo, and captures its name.
var dnfAdvisedPackage = pattern.Lazy(`(?m)\s(\S+)-[^-\s]+-[^-\s]+\.[a-z]\w+(?:\s|$)`)

// unclassifiedReason implements updater. dnf knows a security update only by its advisory. Only advisories for the
// distribution's own packages count: CentOS has none, even though EPEL has some.
func (p dnf) unclassifiedReason(ctx context.Context) (string, error) {
	all := "--all"
	if p.program == "yum" {
		all = "all"
	}

	advisories, err := pkgmgr.Query(ctx, p.sys, p.command("-q", "-C", dnfIgnoreHolds, "updateinfo", "list", all)...)
	if err != nil {
		return "", err
	}

	installed, err := pkgmgr.Query(ctx, p.sys, "rpm", "-qa", "--qf", `%{NAME} %{VENDOR}\n`)
	if err != nil {
		return "", err
	}

	vendors := map[string]string{}
	for line := range strings.Lines(installed.Stdout) {
		name, vendor, _ := strings.Cut(line, " ")
		vendors[name] = vendor
	}

	// rpm itself always comes from the distribution.
	distribution, isKnown := vendors["rpm"]
	for _, name := range captures(dnfAdvisedPackage(), advisories.Stdout) {
		if !isKnown || vendors[name] == distribution {
			return "", nil
		}
	}

	return "the repositories of its distribution publish no advisories", nil
}

func (p dnf) upgradeArguments(upgrades []patch.Upgrade, keep []status) (args []string) {
	for _, s := range keep {
		args = append(args, "--exclude="+s.name)
	}

	args = append(args, "upgrade")
	for _, u := range upgrades {
		args = append(args, rpmTarget(transaction{install: u.Name, version: u.After}))
	}

	return args
}

func (p dnf) simulateUpgrades(ctx context.Context, upgrades []patch.Upgrade, keep []status) (simulation, error) {
	return p.forPatching().resolve(ctx, p.upgradeArguments(upgrades, keep)...)
}

func (p dnf) commitUpgrades(ctx context.Context, upgrades []patch.Upgrade, keep []status) error {
	_, err := pkgmgr.Change(ctx, p.sys, append(p.forPatching().command("-y"), p.upgradeArguments(upgrades, keep)...)...)
	return err
}

var (
	zypperUpdate = pattern.Lazy(`<update ([^>]*)>`)
	// zypperFix matches what a patch conflicts with: the versions before the fix.
	zypperFix = pattern.Lazy(`(\S+) < ([^\s,]+)`)
)

// list returns the updates or patches that a command lists, with their versions. A repository that it skips is an
// error.
func (p zypper) list(ctx context.Context, args ...string) (map[string]string, error) {
	r, err := pkgmgr.Query(ctx, p.sys,
		append([]string{"zypper", "--non-interactive", "--no-refresh", "--xmlout"}, args...)...)
	versions := map[string]string{}
	for _, element := range zypperUpdate().FindAllStringSubmatch(r.Stdout, -1) {
		values := zypperAttributes(element[1])
		versions[rpmName(values["name"]+"."+values["arch"])] = values["edition"]
	}

	return versions, err
}

// offers implements updater. zypper lists uninstallable updates only with --all, so an update that appears only in that
// list is marked as kept back.
func (p zypper) offers(ctx context.Context, installed map[string]status, _ []status) (map[string]offer, error) {
	all, err := p.list(ctx, "list-updates", "--all")
	if err != nil || len(all) == 0 {
		return nil, err
	}

	possible, err := p.list(ctx, "list-updates")
	if err != nil {
		return nil, err
	}

	fixed, err := p.securityFixes(ctx, installed)
	offers := map[string]offer{}
	for name, newest := range all {
		o := offer{version: possible[name], security: slices.Contains(fixed, name)}
		if o.version == "" {
			o.version = newest
			o.held = patch.KeptBack
		}

		offers[name] = o
	}

	return offers, err
}

// securityFixes returns the installed packages that are older than a security patch requires.
func (p zypper) securityFixes(ctx context.Context, installed map[string]status) (names []string, err error) {
	patches, err := p.list(ctx, "list-patches", "--category=security")
	if err != nil || len(patches) == 0 {
		return nil, err
	}

	argv := []string{"zypper", "--non-interactive", "--no-refresh", "info", "--type=patch", "--conflicts", "--"}
	argv = slices.AppendSeq(argv, maps.Keys(patches))

	r, err := pkgmgr.Query(ctx, p.sys, argv...)
	for _, fix := range zypperFix().FindAllStringSubmatch(r.Stdout, -1) {
		if s, ok := installed[rpmName(fix[1])]; ok && compareComplete(s.version, fix[2]) < 0 {
			names = append(names, s.name)
		}
	}

	return names, err
}

func (p zypper) upgradeArguments(upgrades []patch.Upgrade, options ...string) []string {
	args := slices.Concat([]string{"install", "--no-force-resolution"}, options, []string{"--name", "--"})
	for _, u := range upgrades {
		args = append(args, u.Name+"="+u.After)
	}

	return args
}

func (p zypper) simulateUpgrades(ctx context.Context, upgrades []patch.Upgrade, _ []status) (simulation, error) {
	found, err := p.query(ctx, false, p.upgradeArguments(upgrades, "--dry-run")...)
	if err != nil {
		return simulation{}, err
	}

	result := simulation{installed: map[string]string{}, successors: map[string][]string{}}
	for _, s := range found {
		if s.list == "to-remove" {
			result.removed = append(result.removed, s.name)
		} else {
			result.installed[s.name] = s.version
		}
	}

	// zypper doesn't say why it removes a package.
	for _, name := range result.removed {
		obsoleting, err := p.query(ctx, false, "search", "--details", "--type=package", "--obsoletes", "--match-exact",
			"--case-sensitive", "--", rpmArch().ReplaceAllString(name, ""))
		if err != nil {
			return simulation{}, err
		}

		for _, s := range obsoleting {
			if result.installed[s.name] == s.version {
				result.successors[name] = sorted(append(result.successors[name], s.name))
			}
		}
	}

	return result, nil
}

// unclassifiedReason implements updater. zypper knows a security update only by the patch that requires it.
func (p zypper) unclassifiedReason(ctx context.Context) (string, error) {
	patches, err := p.list(ctx, "list-patches", "--all")
	if err != nil || len(patches) > 0 {
		return "", err
	}

	return "its repositories publish no patches", nil
}

func (p zypper) commitUpgrades(ctx context.Context, upgrades []patch.Upgrade, _ []status) error {
	return p.change(ctx, append([]string{"--no-refresh"}, p.upgradeArguments(upgrades)...)...)
}
