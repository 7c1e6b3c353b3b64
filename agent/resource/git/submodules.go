package git

import (
	"context"
	"errors"
	"path"
	"slices"
	"strings"
	"syscall"
)

// listDropped returns the checked-out submodules that a commit does not have, each before those inside it. Git leaves
// their files. Without a commit, each submodule is looked up in the commit at which its parent is now.
func (co *checkout) listDropped(ctx context.Context, commit string) (dropped []repository, err error) {
	for i, r := range co.submodules {
		parent := co.repository
		revision := commit
		for _, above := range co.submodules[:i] {
			if strings.HasPrefix(r.dir, above.dir+"/") {
				parent = above
				revision = ""
			}
		}

		if _, err := co.sys.Lstat(r.dir + "/.git"); isMissing(err) {
			continue
		}

		gone := slices.ContainsFunc(dropped, func(d repository) bool { return d.dir == parent.dir })
		if commit == "" {
			revision = "HEAD"
		}

		if !gone && revision != "" {
			entry, err := parent.git(ctx, "ls-tree", revision, "--", ":(literal)"+strings.TrimPrefix(r.dir, parent.dir+"/"))
			if err != nil {
				return nil, err
			}

			gone = !strings.HasPrefix(entry, "160000 ")
		}

		if gone {
			dropped = append(dropped, r)
		}
	}

	return dropped, nil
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
	if err == nil {
		_, err = r.git(ctx, "read-tree", "--reset", "-u", empty)
	}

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
