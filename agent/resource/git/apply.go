package git

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
)

// clone makes the checkout in place, since the directory may be a mount point or hold files of the application.
func (c *Collection) clone(ctx context.Context, ch *change) error {
	if err := c.makeDirectory(ctx, ch); err != nil {
		return err
	}

	fresh := !slices.Contains(ch.entries, ".git")
	if fresh {
		if err := c.sys.Mkdir(ch.dir+"/.git", ch.attr(0o755)); err != nil {
			return err
		}
	}

	if err := ch.mark(cloning); err != nil {
		return err
	}

	err := ch.recover(ctx)
	if err == nil {
		_, err = ch.git(ctx, "init", "--quiet")
	}

	if err == nil {
		err = ch.move(ctx)
	}

	// No file was written.
	if _, statErr := c.sys.Lstat(path.Join(ch.dir, ".git", cloning)); err != nil && fresh && statErr == nil {
		err = errors.Join(err, ch.removeRepository(ctx, ch.directory == nil))
	}

	return err
}

// makeDirectory chooses the owner of a new checkout, and gives the directory to that user.
func (c *Collection) makeDirectory(ctx context.Context, ch *change) error {
	dir := ch.want.Path
	nearest, err := c.sys.Lstat(dir)
	for above := path.Dir(dir); isMissing(err); above = path.Dir(above) {
		nearest, err = c.sys.Lstat(above)
	}

	if err != nil {
		return err
	}

	if nearest.UID == 0 {
		nearest.UID = uint32(os.Geteuid())
	}

	if ch.repository, err = c.open(ctx, dir, cmp.Or(ch.want.Owner, fmt.Sprint(nearest.UID))); err != nil {
		return err
	}

	switch other := int(nearest.UID) != ch.owner.UID; {
	case other && nearest.UID != 0:
		err = fmt.Errorf("the directory belongs to %s: state that user as owner, or change the path",
			c.sys.UserName(int(nearest.UID)))
	case ch.directory == nil:
		if err = c.sys.MkdirAll(path.Dir(dir)); err == nil {
			err = c.sys.Mkdir(dir, ch.attr(0o755))
		}
	case other:
		err = c.sys.Chown(dir, ch.owner.UID, ch.owner.GID)
	}

	return cmp.Or(err, ch.checkProtected())
}

func (c *Collection) update(ctx context.Context, ch *change) error {
	if err := ch.recover(ctx); err != nil {
		return err
	}

	if ch.differs("owner") { // it is root's
		next, err := c.open(ctx, ch.dir, ch.want.Owner)
		if err != nil {
			return err
		}

		if err := ch.giveTo(ctx, next); err != nil {
			return err
		}
	}

	if err := ch.mark(fetching); err != nil {
		return err
	}

	err := ch.move(ctx)
	if exit := new(resource.ExitError); (errors.As(err, &exit) && exit.Code > 128) || ctx.Err() != nil {
		return err // git was killed
	}

	return errors.Join(err, ch.unmark(fetching))
}

// giveTo changes the owner of root's checkout. chown changes a directory after what is in it.
func (co *checkout) giveTo(ctx context.Context, next repository) error {
	err := co.tool(ctx, "chown", "-hR", fmt.Sprint(next.owner.UID, ":", next.owner.GID), ".")
	co.repository = next
	return err
}

// recover makes hidden edits visible to git, and cleans up after an interrupted call. Its half-written files cannot be
// told from later edits, so they are kept as a stash.
func (co *checkout) recover(ctx context.Context) error {
	if slices.ContainsFunc([]string{cloning, fetching, writing, removing}, co.marked) {
		if err := co.tool(ctx, "find", ".git", "-type", "f", "-name", "*.lock", "-delete"); err != nil {
			return err
		}
	}

	for _, f := range co.hidden {
		for _, flag := range []string{"--no-assume-unchanged", "--no-skip-worktree"} { // git applies only one at a time
			if _, err := f.git(ctx, "update-index", flag, "--", f.name); err != nil {
				return err
			}
		}
	}

	if !co.marked(writing) {
		return nil
	}

	for _, r := range co.edited {
		stash, err := r.git(ctx, "stash", "create")
		if err == nil && stash != "" {
			_, err = r.git(ctx, "stash", "store", "--message=found after an interrupted checkout", stash)
		}

		if err != nil {
			return err
		}
	}

	return nil
}

// move fetches the revision unless the checkout is at it, and checks it out.
func (ch *change) move(ctx context.Context) error {
	disconnect, err := ch.connect()
	if err != nil {
		return err
	}
	defer disconnect()

	to := ch.position
	if ch.ahead || slices.ContainsFunc([]string{"present", "url", "revision"}, ch.differs) {
		if to, err = ch.fetch(ctx); err != nil {
			return err
		}
	}

	return ch.switchTo(ctx, to, ch.want.Force, ch.want.Submodules)
}

// switchTo checks out a commit that the repository has.
func (co *checkout) switchTo(ctx context.Context, to position, force, submodules bool) error {
	dropped, err := co.listDropped(ctx, to.Commit)
	if err != nil {
		return err
	}

	// That leaves untracked files of the commit.
	if interrupted := co.marked(writing) && co.Applied == to.Commit; !force && !interrupted {
		if err := co.checkUntracked(ctx, to.Commit, dropped); err != nil {
			return err
		}
	}

	commands := [][]string{
		{"update-ref", "refs/muster/previous", cmp.Or(co.Applied, to.Commit)},
		{"update-ref", appliedRef, to.Commit},
	}

	if to.URL != co.URL && to.URL != "" {
		commands = append(commands, []string{"config", "remote.origin.url", to.URL},
			[]string{"config", "--replace-all", "remote.origin.fetch", "+refs/heads/*:refs/remotes/origin/*"})
	}

	if to.Branch == "" {
		commands = append(commands, []string{"checkout", "--quiet", "--force", "--detach", to.Commit, "--"})
	} else {
		commands = append(commands, []string{"checkout", "--quiet", "--force", "-B", to.Branch, to.Commit, "--"},
			[]string{"config", "branch." + to.Branch + ".remote", "origin"},
			[]string{"config", "branch." + to.Branch + ".merge", "refs/heads/" + to.Branch})
	}

	if submodules {
		update := []string{"submodule", "--quiet", "update", "--init", "--recursive", "--checkout"}

		// recover has kept the edits; --force also overwrites untracked files
		if force || len(co.edited) > 0 || co.misreported {
			update = append(update, "--force")
		}

		commands = append(commands, []string{"submodule", "--quiet", "sync", "--recursive"}, update)
	}

	if err := co.mark(writing); err != nil {
		return err
	}

	if err := co.unmark(cloning); err != nil {
		return err
	}

	if err := co.drop(ctx, dropped); err != nil {
		return err
	}

	if err := co.each(ctx, commands...); err != nil {
		return err
	}

	if dropped, err = co.listDropped(ctx, ""); err != nil {
		return err
	}

	if err := co.drop(ctx, dropped); err != nil {
		return err
	}

	return co.unmark(removing, writing)
}

// listUntracked returns the paths of untracked files, also of ignored ones. A directory that has only such files ends
// with a slash.
func (r repository) listUntracked(ctx context.Context) ([]string, error) {
	out, err := r.git(ctx, "ls-files", "-z", "--others", "--directory")
	return strings.FieldsFunc(out, func(r rune) bool { return r == 0 }), err
}

// checkUntracked returns an error if a commit would overwrite an untracked file. Git itself overwrites those that it
// ignores.
func (co *checkout) checkUntracked(ctx context.Context, commit string, dropped []repository) error {
	untracked, err := co.listUntracked(ctx)
	left, leftErr := co.listUntrackedIn(ctx, dropped)
	untracked = append(untracked, left...)
	err = cmp.Or(err, leftErr)
	if err != nil || len(untracked) == 0 {
		return err
	}

	out, err := co.git(ctx, "ls-tree", "-r", "-z", "--name-only", commit)
	files := strings.Split(out, "\x00")
	slices.Sort(files)
	inTheWay := func(name string) error {
		return fmt.Errorf(`the untracked %q would be overwritten: move it away, or state "force": true`, name)
	}
	for _, name := range untracked {
		name = path.Clean(name)
		for at := name; at != "." && at != "/"; at = path.Dir(at) {
			if _, found := slices.BinarySearch(files, at); found {
				return inTheWay(name)
			}
		}

		for i, _ := slices.BinarySearch(files, name+"/"); i < len(files) && strings.HasPrefix(files[i], name+"/"); i++ {
			if _, err := co.sys.Lstat(path.Join(co.dir, files[i])); !errors.Is(err, fs.ErrNotExist) {
				return cmp.Or(err, inTheWay(files[i]))
			}
		}
	}

	return err
}
