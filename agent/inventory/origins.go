package inventory

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/internal/osrelease"
	"github.com/muster-hq/muster/internal/resourcetype/patch"
)

// foreignOrigin returns the name of an apt repository with an origin and a codename, or "" if the repository has the
// packages of this release. A repository that names no origin is taken for a local copy of the distribution's.
func foreignOrigin(release osrelease.Release, origin, codename string) string {
	isOwn := strings.EqualFold(origin, release["ID"]) || strings.HasPrefix(origin, "UbuntuESM")
	switch {
	case origin == "":
		return ""
	case !isOwn:
		return originText(origin)
	case codename != "" && !strings.HasPrefix(codename, release["VERSION_CODENAME"]):
		return originText(origin + " " + codename)
	}

	return ""
}

// noRepository is the origin of a package that an earlier release has left behind, or that was installed from a file.
const noRepository = "in no repository"

// addAptOrigins sets the origin of the packages whose installed version only foreign repositories offer, and of those
// that the release doesn't have at all. If only the version is missing, it is usually just outdated, so it counts as
// the distribution's.
func (l Linux) addAptOrigins(ctx context.Context, release osrelease.Release, doc *patch.Sources) error {
	packages := doc.Packages
	indexes, _ := filepath.Glob(l.Root + "/var/lib/apt/lists/*Release") // the pattern is valid
	if len(packages) == 0 || len(indexes) == 0 {
		return nil
	}

	ctx, cancel := context.WithTimeout(ctx, defaultTimeout)
	defer cancel()

	names := []string{"--"}
	for _, p := range packages {
		names = append(names, p.Name)
	}

	// Without names, apt-cache policy lists the repositories.
	var outputs []string
	for _, args := range [][]string{nil, names} {
		argv := []string{"env", "LC_ALL=C", "apt-cache", "policy", "-oDir=" + l.Root + "/"}
		r, err := l.Execute(ctx, slices.Concat(argv, l.readOnlyAptCache(), args))
		if err != nil {
			return fmt.Errorf("find the origins of the packages with apt-cache policy: %w", err)
		}

		if r.ExitCode != 0 { // its message may have the password of a repository
			return fmt.Errorf("find the origins of the packages with apt-cache policy: exit status %d", r.ExitCode)
		}

		outputs = append(outputs, r.Stdout)
	}

	origins, hasIndex := parseOrigins(parseRepositories(release, outputs[0]), outputs[1])
	doc.HasIndex = hasIndex
	for i := range packages {
		packages[i].Origin = origins[packages[i].Name]
	}

	return nil
}

// readOnlyAptCache returns the options with which apt uses its cache of the package index, but doesn't update it. An
// observed machine must not change, and parsing the index takes seconds.
func (l Linux) readOnlyAptCache() []string {
	if l.stamp([]string{"/var/cache/apt/srcpkgcache.bin"}) == "" { // apt would create the directory
		return []string{apt.NoStatusCache, "-oDir::Cache::srcpkgcache="}
	}

	// apt writes neither of its caches if it can't write this one, as for an ordinary user.
	return []string{"-oDir::Cache::pkgcache=/proc/none/pkgcache.bin"}
}

// parseRepositories returns the foreignOrigin of each index in the output of apt-cache policy.
func parseRepositories(release osrelease.Release, text string) map[string]string {
	repositories := map[string]string{}
	index := ""
	for line := range strings.Lines(text) {
		first, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		if first != "release" {
			index = rest
			continue
		}

		// The line looks like "release v=12.15,o=Debian,a=oldstable,n=bookworm".
		fields := strings.ReplaceAll(rest, ",", "\n")
		repositories[index] = foreignOrigin(release, valueOf(fields, "o", "="), valueOf(fields, "n", "="))
	}

	return repositories
}

// parseOrigins returns the origins of the installed versions in the output of apt-cache policy, by package name. It
// also reports whether apt has the release's main index.
func parseOrigins(repositories map[string]string, text string) (origins map[string]string, hasIndex bool) {
	origins = map[string]string{}
	isInRelease := map[string]bool{}
	offeredBy := map[string]string{} // the origin of any version
	var names []string
	name := ""
	isInstalled := false
	for line := range strings.Lines(text) {
		_, index, _ := strings.Cut(strings.TrimSpace(line), " ")
		switch _, hasOrigin := origins[name]; {
		case !strings.HasPrefix(line, " "):
			name, _, _ = strings.Cut(line, ":")
			names = append(names, name)
			isInstalled = false
		case !strings.HasPrefix(line, "      "): // a version, which is followed by its indexes
			isInstalled = strings.HasPrefix(line, " *** ")
		case strings.HasSuffix(index, "/dpkg/status"):
		default:
			offeredBy[name] = repositories[index]
			isInRelease[name] = isInRelease[name] || repositories[index] == ""
			if isInstalled && (!hasOrigin || repositories[index] == "") {
				origins[name] = repositories[index]
			}
		}
	}

	// Without the distribution's main index, every package would look like a leftover.
	hasIndex = isInRelease["base-files"]
	for _, name := range names {
		if hasIndex && !isInRelease[name] && !patch.MayLeaveIndex(name) {
			origins[name] = cmp.Or(origins[name], offeredBy[name], noRepository)
		}
	}

	return origins, hasIndex
}
