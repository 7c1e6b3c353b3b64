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

	"github.com/muster-hq/muster/fsm/model"
)

// The files in which Muster keeps state in a site's directory. Each has one ID per line.
const (
	stateDir     = ".muster"
	baseFile     = stateDir + "/base"     // the applies that the directory includes, oldest first
	exportedFile = stateDir + "/exported" // the objects and settings that the directory declared when it was exported
	originFile   = stateDir + "/origin"   // the last applies of all sites at the time of that export
)

// maxBases is how many applies baseFile lists. One is not enough: a directory may be applied to several organizations,
// and an apply that awaits approval is not the site's last one yet.
const maxBases = 500

// Checkout is a site's directory with its version history, from which it can tell whether it is out of date.
type Checkout struct {
	// Source describes the checked-out commit. It is empty unless Git tracks the site.
	Source model.SiteSource

	dir        string
	repository *repository // nil if there is none
}

// OpenCheckout returns the checkout in a site's directory. If git is not installed, it treats the directory as one that
// Git does not track. It returns an error if git fails in a repository.
func OpenCheckout(ctx context.Context, dir string) (*Checkout, error) {
	resolved, err := realPath(dir)
	if err != nil {
		return nil, err
	}

	c := &Checkout{dir: dir}
	c.repository, err = findRepository(ctx, resolved)
	if isOwnershipError(err) {
		return nil, err
	}

	// The directory may be an untracked or ignored part of an unrelated repository.
	if _, err := c.git(ctx, "cat-file", "-e", "HEAD:./"+SiteFile); err != nil {
		return c, nil //nolint:nilerr // a site need not be in Git
	}

	head, err := c.git(ctx, "log", "-1", "--no-show-signature", "--format=%H%x00%an%x00%s")
	if err != nil {
		return nil, err
	}

	changes, err := c.changes(ctx)
	if err != nil {
		return nil, err
	}

	const maxAuthor, maxSubject = 50, 250 // characters, which stay below the server's limits in bytes
	commit, rest, _ := strings.Cut(head, "\x00")
	author, subject, _ := strings.Cut(rest, "\x00")
	c.Source = model.SiteSource{
		Commit:  commit,
		Dirty:   changes != "",
		Author:  fmt.Sprintf("%.*s", maxAuthor, strings.ToValidUTF8(author, "?")),
		Message: fmt.Sprintf("%.*s", maxSubject, strings.ToValidUTF8(subject, "?")),
	}

	return c, nil
}

// changes lists the site's files with uncommitted changes. excluded has the pathspecs of additional files to ignore.
func (c *Checkout) changes(ctx context.Context, excluded ...string) (string, error) {
	args := []string{"status", "--porcelain", "--untracked-files=normal", "--", ".", ":!" + stateDir}
	return c.git(ctx, append(args, excluded...)...)
}

// git runs git in the directory, and returns its output without surrounding white space.
func (c *Checkout) git(ctx context.Context, args ...string) (string, error) {
	if c.repository == nil {
		return "", fmt.Errorf("%s is not in a Git repository", c.dir)
	}

	return c.repository.text(ctx, args...)
}

// CheckIncludes returns a Conflict error unless the directory includes the changes of last, the last apply of the named
// site. Applying the directory could otherwise undo them. last is zero if the site has never been applied.
func (c *Checkout) CheckIncludes(ctx context.Context, site string, last model.SiteApply) error {
	if last.ID == "" {
		return nil
	}

	// Only the history counts for a commit, because the base file stays the same when the user switches branches.
	byCommit := last.Commit != "" && c.Source.Commit != ""
	var problem, remedy string
	switch {
	case byCommit && !c.hasCommit(ctx, last.Commit):
		problem = fmt.Sprintf("from commit %.7s (%s), which this checkout does not contain", last.Commit, last.Message)
		remedy = "fetch that commit and merge it"
		if shallow, _ := c.git(ctx, "rev-parse", "--is-shallow-repository"); shallow == "true" {
			remedy = "get the history with git fetch --unshallow"
		}
	case byCommit && !last.Dirty, slices.Contains(c.readIDs(baseFile), last.ID):
		return nil
	case last.Dirty:
		problem = fmt.Sprintf("from commit %.7s with uncommitted changes, which this directory may lack", last.Commit)
		remedy = "ask " + last.Actor + " to commit them and apply again, even if you already have that commit"
	default:
		problem = "from another directory, whose changes this one may lack"
		remedy = "get those changes"
	}

	return model.Errorf(model.Conflict, "site %s was last applied (by %s, at %s) %s; nothing was done: %s; "+
		"or review muster plan, and pass --base %s", site, last.Actor, last.Time, problem, remedy, last.ID)
}

// hasCommit reports whether a commit is the checked-out one or one of its ancestors.
func (c *Checkout) hasCommit(ctx context.Context, commit string) bool {
	_, err := c.git(ctx, "merge-base", "--is-ancestor", "--end-of-options", commit, "HEAD")
	return err == nil
}

// NewestOf returns the newest of some commits that is the checked-out one or one of its ancestors, or "".
func (c *Checkout) NewestOf(ctx context.Context, commits map[string]bool) (string, error) {
	history, err := c.git(ctx, "rev-list", "--topo-order", "HEAD", "--")
	for commit := range strings.FieldsSeq(history) {
		if commits[commit] {
			return commit, nil
		}
	}

	return "", err
}

// Extract writes the site as a commit has it below dir, which must be an absolute path, and returns the directory of
// that copy. The repository does not change.
func (c *Checkout) Extract(ctx context.Context, commit, dir string) (string, error) {
	tree, err := c.git(ctx, "rev-parse", "--verify", "--end-of-options", commit+":./")
	if err != nil {
		return "", err
	}

	// Unlike git archive, this neither omits nor rewrites files because of their attributes.
	site := filepath.Join(dir, "site")
	top := c.repository.in(c.repository.top)
	top.variables = []string{"GIT_INDEX_FILE=" + filepath.Join(dir, "index")}
	if _, err := top.text(ctx, "read-tree", tree); err != nil {
		return "", err
	}

	_, err = top.text(ctx, "checkout-index", "--all", "--prefix="+site+"/")
	return site, err
}

// IsCommitted reports whether the directory is exactly the content of a Git commit.
func (c *Checkout) IsCommitted() bool { return c.Source.Commit != "" && !c.Source.Dirty }

// AddBase records in the directory that it includes the changes of an apply. It does nothing if id is empty.
func (c *Checkout) AddBase(id string) error {
	ids := c.readIDs(baseFile)
	if id == "" || slices.Contains(ids, id) {
		return nil
	}

	ids = append(ids, id)
	return c.writeIDs(baseFile, ids[max(len(ids)-maxBases, 0):])
}

// Exported returns the IDs that SetExported has stored.
func (c *Checkout) Exported() []string { return c.readIDs(exportedFile) }

// IsExportOf reports whether the directory was exported while an apply was its site's last one.
func (c *Checkout) IsExportOf(apply model.SiteApply) bool {
	return slices.Contains(c.readIDs(originFile), apply.ID)
}

// SetExported stores the IDs of the objects and settings that an export has written into the directory, and of the
// applies that it includes. The site's record may lack those objects until the directory's first apply, which could
// otherwise not delete what the user has removed since.
func (c *Checkout) SetExported(ids, applies []string) error {
	if err := c.writeIDs(originFile, applies); err != nil {
		return err
	}

	return c.writeIDs(exportedFile, ids)
}

// readIDs returns the lines of a state file. A file that cannot be read has none, which makes the checks stricter.
func (c *Checkout) readIDs(name string) []string {
	root, err := os.OpenRoot(c.dir)
	if err != nil {
		return nil
	}

	defer root.Close()

	const maxSize = 16 << 20
	if info, err := root.Lstat(name); err != nil || !info.Mode().IsRegular() || info.Size() > maxSize {
		return nil
	}

	text, _ := root.ReadFile(name)
	return strings.Fields(string(text))
}

func (c *Checkout) writeIDs(name string, ids []string) error {
	root, err := os.OpenRoot(c.dir)
	if err != nil {
		return err
	}

	defer root.Close()

	if err := root.Mkdir(stateDir, 0o755); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}

	// The base file describes this directory alone, so it must not be committed.
	if err := root.WriteFile(stateDir+"/.gitignore", []byte(".gitignore\n"+path.Base(baseFile)+"\n"), 0o644); err != nil {
		return err
	}

	return root.WriteFile(name, []byte(strings.Join(ids, "\n")+"\n"), 0o644)
}
