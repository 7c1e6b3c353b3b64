package git

import (
	"cmp"
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"syscall"
)

// listDropped returns the checked-out submodules that commit does not have, parents first. Git would leave their files
// behind.
//
// commit says nothing about nested submodules, so these count only if their parent is dropped. If commit is empty,
// every submodule is instead looked up in its parent's current HEAD.
func (co *checkout) listDropped(ctx context.Context, commit string) (dropped []repository, err error) {
	for i, r := range co.submodules {
		// This submodule has been deleted since the checkout was inspected.
		if _, err := co.sys.Lstat(r.dir + "/.git"); isMissing(err) {
			continue
		}

		parent, nested := co.parentOf(i)
		if slices.ContainsFunc(dropped, func(d repository) bool { return d.dir == parent.dir }) {
			dropped = append(dropped, r)
			continue
		}

		if nested && commit != "" {
			continue
		}

		pathspec := ":(literal)" + strings.TrimPrefix(r.dir, parent.dir+"/")
		entry, err := parent.git(ctx, "ls-tree", cmp.Or(commit, "HEAD"), "--", pathspec)
		if err != nil {
			return nil, err
		}

		if !strings.HasPrefix(entry, submoduleMode+" ") {
			dropped = append(dropped, r)
		}
	}

	return dropped, nil
}

// parentOf returns the repository that directly contains co.submodules[i], and whether that is a submodule itself.
func (co *checkout) parentOf(i int) (parent repository, nested bool) {
	for _, above := range slices.Backward(co.submodules[:i]) {
		if strings.HasPrefix(co.submodules[i].dir, above.dir+"/") {
			return above, true
		}
	}

	return co.repository, false
}

// drop deletes the tracked files of submodules. Their repositories stay in .git/modules, with any branches and stashes.
func (co *checkout) drop(ctx context.Context, submodules []repository) error {
	for _, r := range slices.Backward(submodules) {
		if i, err := co.sys.Lstat(r.dir + "/.git"); err != nil {
			return err
		} else if i.Type.IsDir() {
			if _, err := co.git(ctx, "submodule", "--quiet", "absorbgitdirs"); err != nil {
				return err
			}
		}

		if err := r.deleteTracked(ctx); err != nil {
			return err
		}

		if err := co.sys.Remove(r.dir + "/.git"); err != nil {
			return err
		}

		if err := co.sys.Remove(r.dir); err != nil && !errors.Is(err, syscall.ENOTEMPTY) {
			return err
		}
	}

	return nil
}

func (r repository) deleteTracked(ctx context.Context) error {
	empty, err := r.git(ctx, "hash-object", "-t", "tree", "--stdin")
	if err != nil {
		return err
	}

	_, err = r.git(ctx, "read-tree", "--reset", "-u", empty)
	return err
}

// listUntrackedIn returns the untracked files of submodules, by their paths in the checkout.
func (co *checkout) listUntrackedIn(ctx context.Context, submodules []repository) (names []string, err error) {
	for _, r := range submodules {
		untracked, err := r.listUntracked(ctx)
		if err != nil {
			return nil, err
		}

		for _, name := range untracked {
			names = append(names, path.Join(strings.TrimPrefix(r.dir, co.dir+"/"), name))
		}
	}

	return names, nil
}
