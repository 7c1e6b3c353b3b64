package packages

import (
	"context"
	"regexp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/internal/collection/patch"
)

// dnfHasUpdates is the exit status of check-update if it lists any.
const dnfHasUpdates = 100

// checkUpdate returns the newest versions in the cached index, also of excluded packages.
func (p dnf) checkUpdate(ctx context.Context, options ...string) (map[string]string, error) {
	r, err := pkgmgr.Query(ctx, p.sys,
		append(p.command("-q", "-C", "--setopt=*.skip_if_unavailable=0", dnfIgnoreHolds, "check-update"), options...)...)
	if err != nil && r.ExitCode != dnfHasUpdates {
		return nil, err
	}

	versions := map[string]string{}
	text, _, _ := strings.Cut(r.Stdout, "Obsoleting ")
	for _, row := range dnfListRow.FindAllStringSubmatch(text, -1) {
		versions[rpmName(row[1])] = row[2]
	}

	return versions, nil
}

// offers implements updater. It lists the updates in the cached index, and then simulates a full upgrade. An update
// that the simulation would not install is marked as kept back.
func (p dnf) offers(ctx context.Context, _ map[string]status, keep []status) (map[string]offer, error) {
	all, err := p.checkUpdate(ctx)
	if err != nil || len(all) == 0 {
		return nil, err
	}

	security, err := p.checkUpdate(ctx, "--security")
	if err != nil {
		return nil, err
	}

	possible, _, err := p.resolve(ctx, append([]string{"-C", "--setopt=best=0"}, p.upgradeArguments(nil, keep)...)...)
	offers := map[string]offer{}
	for name, newest := range all {
		o := offer{version: possible[name], security: security[name] != ""}
		if o.version == "" {
			o.version = newest
			o.held = patch.KeptBack
		}

		offers[name] = o
	}

	return offers, err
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

func (p dnf) simulateUpgrades(
	ctx context.Context, upgrades []patch.Upgrade, keep []status,
) (map[string]string, []string, error) {
	return p.resolve(ctx, p.upgradeArguments(upgrades, keep)...)
}

func (p dnf) commitUpgrades(ctx context.Context, upgrades []patch.Upgrade, keep []status) error {
	_, err := pkgmgr.Change(ctx, p.sys, append(p.command("-y"), p.upgradeArguments(upgrades, keep)...)...)
	return err
}

var (
	zypperUpdate = regexp.MustCompile(`<update ([^>]*)>`)
	// zypperFix matches what a patch conflicts with: the versions before the fix.
	zypperFix = regexp.MustCompile(`(\S+) < ([^\s,]+)`)
)

// list returns the updates or patches that a command lists, with their versions. A repository that it skips is an
// error.
func (p zypper) list(ctx context.Context, args ...string) (map[string]string, error) {
	r, err := pkgmgr.Query(ctx, p.sys,
		append([]string{"zypper", "--non-interactive", "--no-refresh", "--xmlout"}, args...)...)
	versions := map[string]string{}
	for _, element := range zypperUpdate.FindAllStringSubmatch(r.Stdout, -1) {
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
	for name := range patches {
		argv = append(argv, name)
	}

	r, err := pkgmgr.Query(ctx, p.sys, argv...)
	for _, fix := range zypperFix.FindAllStringSubmatch(r.Stdout, -1) {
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

func (p zypper) simulateUpgrades(
	ctx context.Context, upgrades []patch.Upgrade, _ []status,
) (installed map[string]string, removed []string, err error) {
	found, err := p.query(ctx, false, p.upgradeArguments(upgrades, "--dry-run")...)
	installed = map[string]string{}
	for _, s := range found {
		if s.list == "to-remove" {
			removed = append(removed, s.name)
		} else {
			installed[s.name] = s.version
		}
	}

	return installed, removed, err
}

func (p zypper) commitUpgrades(ctx context.Context, upgrades []patch.Upgrade, _ []status) error {
	return p.change(ctx, append([]string{"--no-refresh"}, p.upgradeArguments(upgrades)...)...)
}
