package git

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"syscall"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/posix"
	"github.com/muster-hq/muster/agent/sys"
)

// original is what was at the path of a checkout.
type original struct {
	Position  position
	Directory *sys.Attr `json:",omitempty"`
	Work      []string  `json:",omitempty"` // edits and local commits; their contents are not kept
}

// Canonical implements resource.Aliaser.
func (c *Type) Canonical(_ context.Context, id string) string { return c.sys.RealPath(id) }

// Record implements resource.Restorer.
func (c *Type) Record(
	ctx context.Context, id string, _ json.RawMessage, _ resource.Copies,
) (resource.Original, error) {
	co, err := c.inspect(ctx, id)
	if err != nil {
		return resource.Original{}, err
	}

	old := original{Position: co.position, Work: co.localWork()}
	if co.directory != nil {
		old.Directory = new(posix.AttrOf(c.sys, *co.directory))
	}

	o, err := resource.Found(old)
	o.Exists = co.present
	o.Dir = path.Dir(id)
	return o, err
}

// Restore implements resource.Restorer. It needs no network, and discards no local work.
func (c *Type) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	var old original
	co, err := c.inspect(ctx, id)
	err = errors.Join(err, r.Decode(&old))
	switch {
	case err != nil:
		return resource.Plan{}, err
	case co.directory == nil:
		return resource.Plan{Effect: resource.Missing}, nil
	case !r.Exists || r.Purge:
		return co.planRemoval(ctx, old.Directory)
	}

	p, err := co.planReturn(ctx, old)
	if r.Undo {
		p.Lost = co.describeLoss(old)
	}

	return p, err
}

// describeLoss says what planReturn does not bring back, or returns "".
func (co *checkout) describeLoss(old original) string {
	switch {
	case !co.present:
		return "it was removed"
	case len(old.Work) > 0 && !slices.Equal(old.Work, co.localWork()):
		return "edits by hand are lost: " + strings.Join(old.Work, ", ")
	case old.Directory != nil && old.Directory.UID != posix.AttrOf(co.sys, *co.directory).UID:
		return "it keeps its new owner"
	}

	return ""
}

// planReturn plans to return a checkout to its recorded revision and URL. The checkout stays as it is if the agent
// never moved it, or if it has local work that would be lost.
func (co *checkout) planReturn(ctx context.Context, old original) (resource.Plan, error) {
	if !co.present || old.Position.Commit == "" {
		return resource.Plan{Effect: resource.Stays, Detail: "there is no commit to return to"}, nil
	}

	to := old.Position

	// Applied is the commit that the agent last checked out. The marker "writing" means that a checkout was interrupted,
	// so modified files may be the agent's own.
	neverMoved := co.Applied == to.Applied
	isBack := co.Commit == to.Commit && co.Branch == to.Branch
	if !co.hasMarker(writing) && co.URL == to.URL && (neverMoved || isBack) {
		return resource.Unchanged(), nil
	}

	// Unpushed commits (co.ahead) always keep the checkout where it is. Modified files do so unless they may be the
	// agent's own.
	if work := co.localWork(); co.ahead || (len(work) > 0 && !co.hasMarker(writing)) {
		return resource.InUse(fmt.Sprintf("it has local changes: %q", strings.Join(work, ", "))), nil
	}

	if to.Branch != "" && to.Branch != co.Branch { // use the branch's tip, because somebody may have committed to it
		tip, err := co.commitOf(ctx, "refs/heads/"+to.Branch)
		to.Commit = cmp.Or(tip, to.Commit)
		if err != nil {
			return resource.Plan{}, err
		}
	}

	return resource.Plan{
		Effect: resource.Restored,
		Detail: "revision " + cmp.Or(to.Branch, to.Commit),
		Do: func(ctx context.Context) error {
			if err := co.recover(ctx); err != nil {
				return err
			}

			// Don't force, so that untracked files are safe. Move the submodules along only if they are all up to date now.
			return co.switchTo(ctx, to, false, len(co.submodules) > 0 && !co.outdated)
		},
	}, nil
}

// planRemoval plans to remove a checkout, unless it has unsaved work. Untracked files stay. originalDir holds the
// attributes of the directory if it existed before the checkout, in which case the directory stays too and gets its
// owner back.
func (co *checkout) planRemoval(ctx context.Context, originalDir *sys.Attr) (resource.Plan, error) {
	work, err := co.unsavedWork(ctx)
	if err != nil || work != "" {
		return resource.InUse(fmt.Sprintf("it has local changes: %q", work)), err
	}

	// Without a complete repository, nothing is tracked.
	untracked := co.entries
	if co.present {
		untracked, err = co.listUntracked(ctx)
	}

	plan := resource.Plan{
		Effect: resource.Removed,
		Do: func(ctx context.Context) error {
			if err := co.remove(ctx, originalDir == nil); err != nil || originalDir == nil || originalDir.UID == co.owner.UID {
				return err
			}

			return co.sys.Chown(co.dir, originalDir.UID, originalDir.GID)
		},
	}

	if originalDir != nil || len(untracked) > 0 {
		plan.Effect = resource.Restored
		plan.Detail = "the checkout is removed; its directory and untracked files stay"
	}

	// List the entries that disappear completely, so that the agent can tell whether the directory becomes empty.
	stays := map[string]bool{}
	for _, name := range untracked {
		top, _, _ := strings.Cut(name, "/")
		stays[top] = true
	}

	for _, name := range co.entries {
		if !stays[name] {
			plan.Files = append(plan.Files, path.Join(co.dir, name))
		}
	}

	return plan, err
}

// unsavedWork describes work that would be lost if the checkout were removed, or returns "". That is edited files,
// unpushed commits on any branch, stashes, and untracked files in submodules.
func (co *checkout) unsavedWork(ctx context.Context) (string, error) {
	if !co.present {
		return "", nil
	}

	// During an interrupted removal, the "edits" are files that the agent itself has deleted.
	if work := co.localWork(); len(work) > 0 && !co.hasMarker(removing) {
		return strings.Join(work, ", "), nil
	}

	for _, r := range append([]repository{co.repository}, co.submodules...) {
		others := "--all"
		if r.dir != co.dir { // the commit of a submodule need not be on a remote branch
			others = "refs/stash"
		}

		for _, refs := range []string{others, "--branches"} {
			if ahead, err := r.hasLocalCommits(ctx, refs); err != nil {
				return "", err
			} else if ahead {
				return "(commits on other branches, or stashes)", nil
			}
		}
	}

	for _, r := range co.submodules { // their directories are deleted as a whole
		if untracked, err := r.listUntracked(ctx); err != nil {
			return "", err
		} else if len(untracked) > 0 {
			return path.Join(r.dir, untracked[0]), nil
		}
	}

	return "", nil
}

// remove deletes the tracked files and the repository.
func (co *checkout) remove(ctx context.Context, withDirectory bool) error {
	if err := co.saveEdits(ctx); err != nil {
		return err
	}

	if co.present {
		if err := errors.Join(co.recover(ctx), co.mark(removing)); err != nil {
			return err
		}

		for _, r := range slices.Backward(co.submodules) {
			if err := co.tool(ctx, "rm", "-rf", "--", co.sys.HostPath(r.dir)); err != nil {
				return err
			}
		}

		if err := co.deleteTracked(ctx); err != nil {
			return err
		}
	}

	return co.removeRepository(ctx, withDirectory)
}

// removeRepository deletes .git, and optionally the directory if it is empty then.
func (r repository) removeRepository(ctx context.Context, withDirectory bool) error {
	if err := r.tool(ctx, "rm", "-rf", trash); err != nil {
		return err
	}

	if err := r.sys.RenameBase(r.dir+"/.git", trash); err != nil && !isMissing(err) {
		return err
	}

	if err := r.tool(ctx, "rm", "-rf", trash); err != nil || !withDirectory {
		return err
	}

	if err := r.sys.Remove(r.dir); !errors.Is(err, syscall.ENOTEMPTY) {
		return err
	}

	return nil
}
