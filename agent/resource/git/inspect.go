package git

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/pattern"
)

const (
	// appliedRef names the commit that the agent has last checked out.
	appliedRef = "refs/muster/applied"
	// trash is the name of .git while it is deleted.
	trash         = ".git.muster-removed"
	maxSubmodules = 500
)

var (
	commitID    = pattern.Lazy(`^[[:xdigit:]]{7,64}$`)
	credentials = pattern.Lazy(`(https?://)[^/\s]*@`)
)

// redact removes credentials from the URLs in a string.
func redact(text string) string { return credentials().ReplaceAllString(text, "$1") }

func isMissing(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// position holds a checkout's remote URL, commit and branch.
type position struct {
	URL, Commit string
	Branch      string // "" if HEAD is detached
	Applied     string // the commit of appliedRef
}

// checkout is the state of the directory at a checkout's path.
type checkout struct {
	repository
	position
	directory *sys.Info // nil if there is none
	entries   []string  // of the directory
	internal  []string  // the entries of .git
	present   bool

	edits       []string     // tracked files that differ, also in submodules
	editedPaths []string     // their full paths
	edited      []repository // the repositories that have edits
	hidden      []hiddenFile // they count as edits
	ahead       bool         // there are local commits
	submodules  []repository // that are checked out
	outdated    bool         // a submodule is missing, or at another commit
	misreported bool         // git reports unedited files of a submodule as modified
	files       []string     // to watch
}

// hiddenFile is a file with the flag assume-unchanged or skip-worktree. Git shows none of its edits, but may overwrite
// them.
type hiddenFile struct {
	repository
	name string
}

func (co *checkout) hasMarker(marker string) bool { return slices.Contains(co.internal, marker) }

// inspect describes the checkout at dir, running git as the directory's owner. A missing directory, a directory without
// a repository and an unfinished clone are all reported as not present. It writes nothing and needs no network.
func (c *Type) inspect(ctx context.Context, dir string) (*checkout, error) {
	// files lists the paths to watch for changes. readFiles adds the tracked files.
	co := &checkout{files: []string{dir + "/.git", dir + "/.git/HEAD", dir + "/.git/config", dir + "/.git/index"}}
	if err := sys.CheckPath(dir); err != nil {
		return nil, err
	}

	info, err := c.sys.Lstat(dir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return co, nil
	case err != nil:
		return nil, err
	case !info.Type.IsDir():
		return nil, fmt.Errorf("a file or link is at %s: remove it or change the path", dir)
	}

	co.directory = &info
	if co.repository, err = c.open(ctx, dir, fmt.Sprint(info.UID)); err != nil {
		return nil, err
	}

	if co.entries, err = c.sys.ReadDir(dir); err != nil || !slices.Contains(co.entries, ".git") {
		return co, err
	}

	if co.internal, err = c.sys.ReadDir(dir + "/.git"); err != nil {
		return nil, err
	}

	// The agent keeps the marker file "cloning" in .git until a clone has been fetched.
	co.present = slices.Contains(co.internal, "objects") && !co.hasMarker(cloning)
	if !co.present {
		return co, nil
	}

	if err := co.readFiles(ctx, co.repository, ""); err != nil {
		return nil, err
	}

	return co, co.readPosition(ctx)
}

// readPosition reads the remote's URL and the commit that the agent last applied. If HEAD has moved since then, it also
// checks for local commits.
func (co *checkout) readPosition(ctx context.Context) error {
	url, urlErr := co.lookup(ctx, "config", "--local", "--get", "remote.origin.url")
	applied, err := co.commitOf(ctx, appliedRef)
	co.URL = fmt.Sprintf("%.4096s", redact(url))
	co.Applied = applied
	head := "HEAD"
	if co.Branch != "" {
		head = "refs/heads/" + co.Branch
		co.files = slices.Insert(co.files, 0, path.Join(co.dir, ".git", head))
	}

	if err != nil || co.Commit == applied || co.Commit == "" {
		return errors.Join(urlErr, err)
	}

	ahead, err := co.hasLocalCommits(ctx, head)
	co.ahead = co.ahead || ahead
	return errors.Join(urlErr, err)
}

// readFiles adds the state of the repository r to co: its edits, its files to watch and its submodules. r is either the
// checkout itself, and pinned is empty, or a submodule that should be at the commit pinned.
//
// Git is told to ignore submodules, and readFiles visits them itself, because each one's configuration must pass
// checkProtected before git may run in it.
func (co *checkout) readFiles(ctx context.Context, r repository, pinned string) error {
	if err := r.checkProtected(); err != nil {
		return err
	}

	status, err := r.git(ctx, "status", "--porcelain=v2", "-z", "--branch", "--no-renames",
		"--untracked-files=no", "--ignore-submodules=all")
	if err != nil {
		return err
	}

	head, edits := parseStatus(status)

	// Git also reports files as modified if only line endings or filters make them differ. Those are not edits.
	unedited, err := r.listUnedited(ctx, status)
	if err != nil {
		return err
	}

	edits = slices.DeleteFunc(edits, func(name string) bool { return unedited[name] })
	co.misreported = co.misreported || (pinned != "" && len(unedited) > 0)
	if pinned == "" {
		co.position = head
	} else if head.Commit != pinned {
		ahead, err := r.hasLocalCommits(ctx, "HEAD")
		if err != nil {
			return err
		}

		co.outdated = true
		co.ahead = co.ahead || ahead
	}

	hidden, err := co.readIndex(ctx, r)
	if err != nil {
		return err
	}

	co.addEdits(r, head, append(edits, hidden...))
	return nil
}

// readIndex goes through the tracked files of r. It adds them to the files to watch, descends into submodules, and
// returns the files that are hidden from git, which count as edits.
//
// A file is hidden if it has the flag assume-unchanged or skip-worktree.
func (co *checkout) readIndex(ctx context.Context, r repository) (hidden []string, _ error) {
	out, err := r.git(ctx, "ls-files", "-v", "--stage", "-z")
	if err != nil {
		return nil, err
	}

	for line := range strings.SplitSeq(out, "\x00") {
		stage, name, _ := strings.Cut(line, "\t")
		fields := strings.Fields(stage) // tag, mode, object, stage
		if !fs.ValidPath(name) || len(fields) != 4 {
			continue
		}

		if len(co.files) < resource.MaxPaths {
			co.files = append(co.files, path.Join(r.dir, name))
		}

		if fields[1] == submoduleMode {
			if err := co.readSubmodule(ctx, path.Join(r.dir, name), fields[2]); err != nil {
				return nil, err
			}
		} else if r.isHidden(fields[0], name) {
			co.hidden = append(co.hidden, hiddenFile{r, name})
			hidden = append(hidden, name+" (hidden from git)")
		}
	}

	return hidden, nil
}

// submoduleMode is the file mode by which git marks a submodule.
const submoduleMode = "160000"

// addEdits records the edited files of r, which is at the position at, by their paths in the checkout.
func (co *checkout) addEdits(r repository, at position, edits []string) {
	for _, name := range edits {
		co.editedPaths = append(co.editedPaths, path.Join(r.dir, name))
		co.edits = append(co.edits, fmt.Sprintf("%.200s", strings.TrimPrefix(path.Join(r.dir, name), co.dir+"/")))
	}

	if len(edits) > 0 && at.Commit != "" {
		co.edited = append(co.edited, r)
	}
}

// isHidden reports whether a file is a hiddenFile, given its tag from "git ls-files -v". A file that a sparse checkout
// omits is not.
func (r repository) isHidden(tag, name string) bool {
	if !strings.EqualFold(tag, "S") {
		return tag == "h"
	}

	_, err := r.sys.Lstat(path.Join(r.dir, name))
	return !isMissing(err)
}

func (co *checkout) readSubmodule(ctx context.Context, dir, pinned string) error {
	switch _, err := co.sys.Lstat(dir + "/.git"); {
	case isMissing(err):
		co.outdated = true
		return nil
	case err != nil:
		return err
	case len(co.submodules) == maxSubmodules:
		return fmt.Errorf("it has more than %d submodules", maxSubmodules)
	}

	r := co.repository
	r.dir = dir
	co.submodules = append(co.submodules, r)
	return co.readFiles(ctx, r, pinned)
}

// parseStatus returns the commit, the branch and the edited files in version 2 of git's porcelain format.
func parseStatus(out string) (at position, edits []string) {
	for line := range strings.SplitSeq(out, "\x00") {
		if commit, ok := strings.CutPrefix(line, "# branch.oid "); ok && commitID().MatchString(commit) {
			at.Commit = commit
		} else if branch, ok := strings.CutPrefix(line, "# branch.head "); ok && branch != "(detached)" {
			at.Branch = branch
		} else if fields := strings.SplitN(line, " ", 9); fields[0] == "1" {
			edits = append(edits, fields[len(fields)-1])
		} else if fields := strings.SplitN(line, " ", 11); fields[0] == "u" {
			edits = append(edits, fields[len(fields)-1])
		}
	}

	return at, edits
}

// isAt reports whether the checkout is at a revision. A branch may have been pulled since it was applied, but not
// reset.
func (co *checkout) isAt(ctx context.Context, revision string) (bool, error) {
	switch {
	case co.Commit == "":
		return false, nil
	case revision == "", commitID().MatchString(revision) && strings.HasPrefix(co.Commit, strings.ToLower(revision)):
		return true, nil
	case revision != co.Branch:
		commit, err := co.commitOf(ctx, "refs/tags/"+revision)
		return commit == co.Commit, err
	case co.Applied == "" || co.Applied == co.Commit:
		return true, nil
	}

	base, err := co.lookup(ctx, "merge-base", co.Applied, co.Commit)
	return base != co.Commit, err
}

// localWork lists what a reset would discard: the first few edited files, and a note if there are local commits.
func (co *checkout) localWork() []string {
	work := posix.Abbreviate(co.edits)
	if co.ahead {
		work = append(work, "(local commits)")
	}

	return work
}
