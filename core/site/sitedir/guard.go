package sitedir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/url"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
)

// Trust says how much of this machine a site may use, apart from the secrets that SiteOptions provides.
type Trust int

const (
	// Trusted is for a site that the user may apply.
	Trusted Trust = iota
	// Untrusted is for someone else's branch. The result has no content that Git ignores, and only the servers of the
	// checkout's remotes receive Git credentials.
	Untrusted
	// TrackedOnly is like Untrusted. If Git tracks the site, it also refuses untracked files, because a branch can edit
	// the rules that ignore them.
	TrackedOnly
)

// fileStatus is what Git says about a file.
type fileStatus int

const (
	statusIgnored fileStatus = iota // also for a name that Git spells differently, on a file system that ignores case
	statusUntracked
	statusTracked
)

// guard decides which files and Git servers a site may use.
type guard struct {
	trust      Trust
	dir        string      // the site's directory, as a result of realPath
	repository *repository // nil if the site is in none
	gitFailure error       // why git doesn't work here, or nil

	// files has the site's files that Git doesn't ignore. It is filled on demand, one repository at a time.
	files  map[string]fileStatus
	listed map[string]bool // the directories whose repositories files covers
}

// newGuard returns the guard for the site in dir.
func newGuard(dir string, trust Trust) (*guard, error) {
	resolved, err := realPath(dir)
	if err != nil {
		return nil, err
	}

	g := &guard{trust: trust, dir: resolved, files: map[string]fileStatus{}, listed: map[string]bool{}}
	g.repository, g.gitFailure = siteRepository(resolved, resolved)
	switch {
	case trust == Trusted:
		return g, nil
	case isOwnershipError(g.gitFailure):
		return nil, g.gitFailure
	}

	return g, checkNoTrackedLink(dir)
}

// checkNoTrackedLink returns an error if a path leads through a link that Git tracks. With such a link, a branch could
// put any other site on this machine in the place of its own.
func checkNoTrackedLink(dir string) error {
	name, err := filepath.Abs(dir)
	if err != nil {
		return err
	}

	for ; name != filepath.Dir(name); name = filepath.Dir(name) {
		if info, err := os.Lstat(name); err != nil || info.Mode().Type() != fs.ModeSymlink {
			continue
		}

		parent, err := realPath(filepath.Dir(name))
		if err != nil {
			return err
		}

		var tracked string
		found, err := findRepository(context.Background(), parent)
		if found != nil {
			tracked, err = found.text(context.Background(), "ls-files", "--", ":(literal,icase)"+filepath.Base(name))
		}

		if err != nil || tracked != "" {
			return fmt.Errorf("%s is a symbolic link, which a branch can redirect: specify the site's real directory", name)
		}
	}

	return nil
}

// checkPublic returns an error unless the content of one of the site's files may appear in a plan.
func (g *guard) checkPublic(name string) error {
	status, err := g.status(name)
	switch {
	case err != nil:
		return fmt.Errorf("cannot find out which files Git ignores: %w", err)
	case status == statusIgnored:
		return errors.New("this is a file that Git ignores, so it may hold credentials: if it doesn't, " +
			"add it with git add --force, or correct .gitignore")
	case status == statusUntracked && g.trust == TrackedOnly && g.files[SiteFile] == statusTracked:
		return errors.New("this is a file that Git doesn't track, so it may hold credentials: if it doesn't, " +
			"add it with git add")
	}

	return nil
}

// status returns the status of a file, given its path in the site.
func (g *guard) status(name string) (fileStatus, error) {
	if g.repository == nil && g.gitFailure == nil && !hasIgnoreFile(g.dir, filepath.Join(g.dir, path.Dir(name))) {
		return statusUntracked, nil
	}

	err := g.list(path.Dir(name))
	if errors.Is(err, exec.ErrNotFound) {
		g.gitFailure = err
	}

	// A site must work without git. The directory in which an export puts its secrets is known anyway.
	switch first, _, _ := strings.Cut(name, "/"); {
	case g.gitFailure == nil:
		return g.files[name], err
	case strings.EqualFold(first, SecretsDir):
		return statusIgnored, nil
	}

	return statusUntracked, nil
}

// list adds the files of the site's repository to g.files, and the files of the nested repositories that contain dir.
func (g *guard) list(dir string) (err error) {
	if g.listed[dir] || g.gitFailure != nil {
		return nil //nolint:nilerr // status has a rule for machines where git doesn't work
	}

	switch {
	case dir != ".":
		err = g.listNested(dir)
	case g.repository != nil:
		err = g.addFiles(*g.repository, dir, statusTracked)
	default:
		err = withEmptyRepository(g.dir, func(empty repository) error { return g.addFiles(empty, dir, statusUntracked) })
	}

	g.listed[dir] = err == nil
	return err
}

func (g *guard) listNested(dir string) error {
	if err := g.list(path.Dir(dir)); err != nil {
		return err
	}

	// Git lists a submodule or a nested clone like a file.
	if g.files[dir] == statusIgnored {
		return nil
	}

	nested, err := findRepository(context.Background(), filepath.Join(g.dir, dir))
	if nested == nil {
		return err
	}

	return g.addFiles(*nested, dir, g.files[dir])
}

// addFiles adds the files that a repository has in dir. limit is the status of that repository itself.
func (g *guard) addFiles(r repository, dir string, limit fileStatus) error {
	out, err := r.run(context.Background(), "", "ls-files", "-z", "-t", "--cached", "--others", "--exclude-standard")
	for _, line := range splitNames(out) {
		tag, name, _ := strings.Cut(line, " ")
		status := limit
		if tag == "?" {
			status = statusUntracked
		}

		g.files[path.Join(dir, name)] = status
	}

	return err
}

// warnings says if the guard could not do what was asked for.
func (g *guard) warnings() []string {
	if g.trust != TrackedOnly || g.gitFailure == nil {
		return nil
	}

	return []string{"the plan may show files that Git ignores, because git doesn't work here: " + g.gitFailure.Error()}
}

// mayLogIn reports whether git may use the user's access to fetch from a URL that the site names. A branch can't edit
// the checkout's remotes. A site outside Git has no branches.
func (g *guard) mayLogIn(address string) bool {
	if g.trust == Trusted {
		return true
	}

	if g.repository == nil {
		return g.gitFailure == nil
	}

	// This fails if there is no remote.
	remotes, _ := g.repository.run(context.Background(), "", "config", "-z", "--get-regexp", `^remote\..*\.url$`)
	for _, entry := range splitNames(remotes) {
		if _, remote, _ := strings.Cut(entry, "\n"); gitServer(remote) == gitServer(address) {
			return true
		}
	}

	return false
}

// gitServer returns a string that is equal for two URLs only if they may receive the same credentials.
func gitServer(address string) string {
	if !strings.Contains(address, "://") { // SSH's short form, or a path
		address = "ssh://" + strings.Replace(address, ":", "/", 1)
	}

	parsed, err := url.Parse(address)
	switch {
	case err != nil, parsed.Scheme == "file", parsed.Host == "":
		return address
	case parsed.Scheme == "https":
		return parsed.Host
	case strings.ContainsAny(address, "%["): // git may see another host than url.Parse does
		return address
	case parsed.Scheme == "ssh":
		return parsed.Host
	}

	return parsed.Scheme + "://" + parsed.Host
}
