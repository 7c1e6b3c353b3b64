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

// clone creates the checkout. It uses git init and a fetch instead of git clone, because the directory may be a mount
// point or already hold files of the application. If it fails before writing any file, it removes the repository that
// it created, and the directory if that is new.
func (c *Type) clone(ctx context.Context, ch *change) error {
	if err := c.makeDirectory(ctx, ch); err != nil {
		return err
	}

	fresh := !slices.Contains(ch.entries, ".git")
	if fresh {
		if err := c.sys.Mkdir(ch.dir+"/.git", ch.attr(0o755)); err != nil {
			return err
		}
	}

	// The marker file in .git tells the next call that this clone was interrupted.
	if err := ch.mark(cloning); err != nil {
		return err
	}

	err := ch.initAndMove(ctx)

	// switchTo removes the marker before it writes the first file, so nothing is lost if the marker is still there.
	if _, statErr := c.sys.Lstat(path.Join(ch.dir, ".git", cloning)); err != nil && fresh && statErr == nil {
		err = errors.Join(err, ch.removeRepository(ctx, ch.directory == nil))
	}

	return err
}

func (ch *change) initAndMove(ctx context.Context) error {
	if err := ch.recover(ctx); err != nil {
		return err
	}

	if _, err := ch.git(ctx, "init", "--quiet"); err != nil {
		return err
	}

	return ch.move(ctx)
}

// makeDirectory creates the directory of a new checkout, or takes over an existing one, and sets ch.repository. Without
// a declared owner, the checkout belongs to the owner of the nearest existing directory. It refuses to put a checkout
// of one user into the directory of another unprivileged user.
func (c *Type) makeDirectory(ctx context.Context, ch *change) error {
	dir := ch.want.Path
	nearest, err := c.sys.Lstat(dir)
	for above := path.Dir(dir); isMissing(err); above = path.Dir(above) {
		nearest, err = c.sys.Lstat(above)
	}

	if err != nil {
		return err
	}

	// In a directory of root, default to the agent's own user, which is normally root too.
	if nearest.UID == 0 {
		nearest.UID = uint32(os.Geteuid())
	}

	if ch.repository, err = c.open(ctx, dir, cmp.Or(ch.want.Owner, fmt.Sprint(nearest.UID))); err != nil {
		return err
	}

	switch ownerDiffers := int(nearest.UID) != ch.owner.UID; {
	case ownerDiffers && nearest.UID != 0:
		err = fmt.Errorf("the directory belongs to %s: declare that user as owner, or change the path",
			c.sys.UserName(int(nearest.UID)))
	// The directory does not exist yet.
	case ch.directory == nil:
		if err := c.sys.MkdirAll(path.Dir(dir)); err != nil {
			return err
		}

		err = c.sys.Mkdir(dir, ch.attr(0o755))
	case ownerDiffers:
		err = c.sys.Chown(dir, ch.owner.UID, ch.owner.GID)
	}

	if err != nil {
		return err
	}

	return ch.checkProtected()
}

// update brings an existing checkout to the desired owner and revision. If git is killed, the fetching marker stays, so
// that the next call removes git's stale locks.
func (c *Type) update(ctx context.Context, ch *change) error {
	if err := ch.recover(ctx); err != nil {
		return err
	}

	// The current owner is root here, because Apply refuses to take a checkout away from any other user.
	if ch.differs("owner") {
		asNewOwner, err := c.open(ctx, ch.dir, ch.want.Owner)
		if err != nil {
			return err
		}

		if err := ch.changeOwner(ctx, asNewOwner); err != nil {
			return err
		}
	}

	if err := ch.mark(fetching); err != nil {
		return err
	}

	err := ch.move(ctx)

	// A status above 128 means that a signal ended git.
	if exit := new(resource.ExitError); (errors.As(err, &exit) && exit.Code > 128) || ctx.Err() != nil {
		return err // git was killed
	}

	// Git can download submodules only after it has checked out the commit that names them.
	if err != nil && ch.want.Submodules && ch.Commit != "" && !ch.hasMarker(writing) {
		err = errors.Join(err, c.switchBack(ctx, ch.checkout))
	}

	return errors.Join(err, ch.unmark(fetching))
}

// switchBack returns a checkout to the commit that it had before a failed update, if the update has moved it.
func (c *Type) switchBack(ctx context.Context, before *checkout) error {
	co, err := c.inspect(ctx, before.dir)
	if err != nil || co.Commit == before.Commit {
		return err
	}

	return co.switchTo(ctx, before.position, false, len(before.submodules) > 0)
}

// changeOwner transfers a checkout from root to the owner of next, and runs git as that user from then on. chown
// changes a directory after its entries, so the checkout still counts as root's after an interruption.
func (co *checkout) changeOwner(ctx context.Context, next repository) error {
	err := co.tool(ctx, "chown", "-hR", fmt.Sprint(next.owner.UID, ":", next.owner.GID), ".")
	co.repository = next
	return err
}

// recover prepares a checkout for a change. It removes the stale locks of an interrupted call, and clears the flags
// that hide edits from git. After an interrupted checkout it also stashes the modified files, because half-written
// files cannot be told from edits that somebody made later.
func (co *checkout) recover(ctx context.Context) error {
	// A marker file in .git shows that an earlier call was interrupted in that phase.
	if slices.ContainsFunc([]string{cloning, fetching, writing, removing}, co.hasMarker) {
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

	if !co.hasMarker(writing) {
		return nil
	}

	for _, r := range co.edited {
		// Unlike "git stash push", create and store leave the files as they are.
		stash, err := r.git(ctx, "stash", "create")
		if err != nil {
			return err
		}

		if stash != "" {
			if _, err := r.git(ctx, "stash", "store", "--message=found after an interrupted checkout", stash); err != nil {
				return err
			}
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

// switchTo checks out a commit that has already been fetched, overwriting tracked files. Unless force is set, it
// refuses to overwrite untracked files. It deletes the files of submodules that the commit no longer has, and with
// submodules it updates the others.
func (co *checkout) switchTo(ctx context.Context, to position, force, submodules bool) error {
	dropped, err := co.listDropped(ctx, to.Commit)
	if err != nil {
		return err
	}

	// An interrupted switch to the same commit has left some of that commit's files untracked.
	resuming := co.hasMarker(writing) && co.Applied == to.Commit
	if !resuming {
		if err := co.checkUntracked(ctx, to.Commit, dropped, force); err != nil {
			return err
		}
	}

	if err := co.saveEdits(ctx); err != nil {
		return err
	}

	// From here on, the marker tells the next call that the files may be between two commits.
	if err := co.mark(writing); err != nil {
		return err
	}

	if err := co.unmark(cloning); err != nil {
		return err
	}

	if err := co.drop(ctx, dropped); err != nil {
		return err
	}

	if err := co.each(ctx, co.switchCommands(to, force, submodules)...); err != nil {
		return err
	}

	// Only now that their parents have moved can we tell which nested submodules are gone.
	if dropped, err = co.listDropped(ctx, ""); err != nil {
		return err
	}

	if err := co.drop(ctx, dropped); err != nil {
		return err
	}

	return co.unmark(removing, writing)
}

// switchCommands returns the git subcommands for switchTo. They record the previous and the new commit under
// refs/muster, set the remote, check out the branch or a detached commit, and update the submodules.
func (co *checkout) switchCommands(to position, force, submodules bool) [][]string {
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

	if !submodules {
		return commands
	}

	// --force also overwrites untracked files, so use it only if git would otherwise refuse: a file is edited, or git
	// reports a file of a submodule as modified because of its line endings (misreported). Edits get this far only if
	// force is declared or checkout.recover has stashed them.
	update := []string{"submodule", "--quiet", "update", "--init", "--recursive", "--checkout"}
	if force || len(co.edited) > 0 || co.misreported {
		update = append(update, "--force")
	}

	return append(commands, []string{"submodule", "--quiet", "sync", "--recursive"}, update)
}

// listUntracked returns the paths of untracked files, also of ignored ones. A directory that has only such files ends
// with a slash.
func (r repository) listUntracked(ctx context.Context) ([]string, error) {
	out, err := r.git(ctx, "ls-files", "-z", "--others", "--directory")
	return strings.FieldsFunc(out, func(r rune) bool { return r == 0 }), err
}

// checkUntracked returns an error if checking out commit would overwrite an untracked file, including one in a dropped
// submodule. We cannot leave this to git, which silently overwrites ignored files. With force, it saves copies of
// such files instead.
func (co *checkout) checkUntracked(ctx context.Context, commit string, dropped []repository, force bool) error {
	untracked, err := co.listUntracked(ctx)
	inSubmodules, submodulesErr := co.listUntrackedIn(ctx, dropped)
	untracked = append(untracked, inSubmodules...)
	err = cmp.Or(err, submodulesErr)
	if err != nil || len(untracked) == 0 {
		return err
	}

	out, err := co.git(ctx, "ls-tree", "-r", "-z", "--name-only", commit)
	if err != nil {
		return err
	}

	inTheWay := refuseUntracked
	if force {
		inTheWay = co.saveUntracked
	}

	files := strings.Split(out, "\x00")
	slices.Sort(files)
	for _, name := range untracked {
		for _, overwritten := range co.listOverwritten(path.Clean(name), files) {
			if err := inTheWay(ctx, overwritten); err != nil {
				return err
			}
		}
	}

	return nil
}

// listOverwritten returns the paths at or below the untracked name that a commit with these sorted files overwrites.
func (co *checkout) listOverwritten(name string, files []string) (overwritten []string) {
	// The commit may have a file at this path, or in place of one of its parent directories.
	for prefix := name; prefix != "." && prefix != "/"; prefix = path.Dir(prefix) {
		if _, found := slices.BinarySearch(files, prefix); found {
			return []string{name}
		}
	}

	// Git lists an untracked directory as one entry, so look for the commit's files inside it.
	for i, _ := slices.BinarySearch(files, name+"/"); i < len(files) && strings.HasPrefix(files[i], name+"/"); i++ {
		switch _, err := co.sys.Lstat(path.Join(co.dir, files[i])); {
		case err == nil:
			overwritten = append(overwritten, files[i])
		case !errors.Is(err, fs.ErrNotExist): // a file or link is in place of one of its directories
			return []string{name}
		}
	}

	return overwritten
}
