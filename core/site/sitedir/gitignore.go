package sitedir

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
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
	base, err := filepath.Abs(base)
	if err != nil {
		return nil, err
	}

	if base, err = filepath.EvalSymlinks(base); err != nil {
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

// isRepository reports whether dir is the top of a clone or of a submodule.
func isRepository(dir string) bool {
	return isFile(filepath.Join(dir, ".git")) || isFile(filepath.Join(dir, ".git", "HEAD"))
}

func isFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular()
}

// askGit returns the names below dir that Git ignores. See listDirectory for base.
func askGit(base, dir string, names []string) ([]string, error) {
	hasRules := slices.ContainsFunc(names, func(name string) bool { return path.Base(name) == ".gitignore" })
	top := dir
	for ; !isRepository(top) && top != filepath.Dir(top); top = filepath.Dir(top) {
		hasRules = hasRules || isFile(filepath.Join(top, ".gitignore"))
	}

	if isRepository(top) {
		// A repository that ignores all of base only happens to be around it, as one for a home directory may be.
		if len(top) >= len(base) {
			return checkIgnore(dir, names)
		}

		if ignored, _ := checkIgnore(filepath.Dir(base), []string{filepath.Base(base)}); len(ignored) == 0 {
			return checkIgnore(dir, names)
		}
	}

	if !hasRules {
		return nil, nil
	}

	empty, err := os.MkdirTemp("", "muster-git-")
	if err != nil {
		return nil, err
	}

	defer os.RemoveAll(empty)

	if _, err := gitOutput(exec.Command("git", "init", "--bare", "--template=", empty)); err != nil {
		return nil, err
	}

	return checkIgnore(dir, names, "--git-dir", empty, "--work-tree", base)
}

// checkIgnore runs git check-ignore in dir, with additional options for git. A file that Git tracks is never ignored.
func checkIgnore(dir string, names []string, options ...string) ([]string, error) {
	cmd := exec.Command("git", append(options, "-c", "core.fsmonitor=false", "check-ignore", "--stdin", "-z")...)
	cmd.Dir = dir

	// Without ./, a colon at the start of a name would have a special meaning.
	cmd.Stdin = strings.NewReader("./" + strings.Join(names, "\x00./") + "\x00")
	out, err := gitOutput(cmd)
	if cmd.ProcessState.ExitCode() == 1 { // nothing is ignored
		return nil, nil
	}

	return strings.FieldsFunc(string(out), func(r rune) bool { return r == 0 }), err
}
