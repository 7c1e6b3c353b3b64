package sitedir

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// listing has the entries of a directory at any depth, apart from .git.
type listing struct {
	dir     string          // absolute, and without links
	paths   []string        // each directory comes before what it contains
	isDir   map[string]bool // by path
	ignored map[string]bool // by path
}

// listDirectory lists the directory name below base, and asks Git what it ignores there. If base belongs to no
// repository, the .gitignore files from base downward still count.
func listDirectory(base, name string) (*listing, error) {
	base, err := realPath(base)
	if err != nil {
		return nil, err
	}

	l := &listing{dir: filepath.Join(base, name), isDir: map[string]bool{}, ignored: map[string]bool{}}
	for repository, names := range l.walk() {
		ignored, err := askGit(base, filepath.Join(l.dir, repository), names)
		if err != nil {
			return nil, fmt.Errorf("cannot find out which files Git ignores: %w", err)
		}

		for _, name := range ignored {
			l.ignored[path.Join(repository, name)] = true
		}
	}

	// A nested clone may be ignored as a whole.
	for _, name := range l.paths {
		l.ignored[name] = l.ignored[name] || l.ignored[path.Dir(name)]
	}

	return l, nil
}

// walk fills l.paths and l.isDir. It returns the paths by the nested clone or submodule that contains them, and
// relative to it, because no other repository knows what that one ignores and tracks.
func (l *listing) walk() map[string][]string {
	byRepository := map[string][]string{}
	repositoryOf := map[string]string{}

	// A directory that can't be read is reported when the tree is read, unless Git ignores it.
	_ = fs.WalkDir(os.DirFS(l.dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && d.Name() == ".git" {
			return fs.SkipDir
		}

		if err == nil && name != "." && d.Name() != ".git" {
			repository := repositoryOf[path.Dir(name)]
			byRepository[repository] = append(byRepository[repository], strings.TrimPrefix(name, repository))
			if d.IsDir() && isRepository(filepath.Join(l.dir, name)) {
				repository = name + "/"
			}

			repositoryOf[name] = repository
			l.paths = append(l.paths, name)
			l.isDir[name] = d.IsDir()
		}

		return nil
	})

	return byRepository
}

// askGit returns the names below dir that Git ignores. See listDirectory for base.
func askGit(base, dir string, names []string) (ignored []string, err error) {
	found, err := siteRepository(base, dir)
	if err != nil {
		return nil, err
	}

	if found != nil {
		return found.checkIgnore(names)
	}

	hasRules := slices.ContainsFunc(names, func(name string) bool { return path.Base(name) == ".gitignore" })
	if !hasRules && !hasIgnoreFile(base, dir) {
		return nil, nil
	}

	err = withEmptyRepository(base, func(empty repository) error {
		ignored, err = empty.in(dir).checkIgnore(names)
		return err
	})

	return ignored, err
}

// siteRepository is like findRepository for a directory at or below base. A repository that ignores all of base
// doesn't count. It only happens to be around it, as one for a home directory may be.
func siteRepository(base, dir string) (*repository, error) {
	found, err := findRepository(context.Background(), dir)
	if found == nil || len(found.top) >= len(base) {
		return found, err
	}

	// Git never ignores a directory with tracked files, so a branch can't disown its repository in this way.
	if ignored, _ := found.in(filepath.Dir(base)).checkIgnore([]string{filepath.Base(base)}); len(ignored) > 0 {
		return nil, nil
	}

	return found, nil
}

// hasIgnoreFile reports whether there is a .gitignore in dir, in base, or between them.
func hasIgnoreFile(base, dir string) bool {
	return isFile(filepath.Join(dir, ".gitignore")) || (len(dir) > len(base) && hasIgnoreFile(base, filepath.Dir(dir)))
}

// withEmptyRepository calls use with a temporary repository for the working tree in top, in which it tracks nothing.
func withEmptyRepository(top string, use func(repository) error) error {
	empty, err := os.MkdirTemp("", "muster-git-")
	if err != nil {
		return err
	}

	defer os.RemoveAll(empty)

	if _, err := (repository{gitDir: empty}).run(context.Background(), "", "init", "--bare", "--template="); err != nil {
		return err
	}

	return use(repository{gitDir: empty, top: top, dir: top})
}

// checkIgnore returns the names that Git ignores. A file that Git tracks is never ignored.
func (r repository) checkIgnore(names []string) ([]string, error) {
	// Without ./, a colon at the start of a name would have a special meaning.
	input := "./" + strings.Join(names, "\x00./") + "\x00"
	out, err := r.run(context.Background(), input, "check-ignore", "--stdin", "-z")
	if failed, ok := errors.AsType[*gitError](err); ok && failed.ExitCode() == 1 { // nothing is ignored
		return nil, nil
	}

	return splitNames(out), err
}
