package cli

import (
	"slices"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/library"
)

// completeLock returns lock with an entry for each of the site's library applications that the server has a copy of.
// Existing entries stay as they are.
func completeLock(s *session, tree *sitedir.Site, lock sitedir.Lock) (sitedir.Lock, error) {
	missing := slices.DeleteFunc(tree.LibraryApplications(), func(name string) bool { return lock[name].Digest != "" })
	if len(missing) == 0 {
		return lock, nil
	}

	apps, err := s.cl.ListApplications(s.ctx, tree.Organization, client.WithObfuscate(true))
	for _, app := range apps {
		isOfOtherSite := app.Site != "" && app.Site != tree.Site
		if slices.Contains(missing, app.Name) && app.CopyOf != "" && !isOfOtherSite {
			lock = lock.With(&app, s.cmd.Root().Version)
		}
	}

	return lock, err
}

// addLockEntries records the versions of library applications that an apply has left on the server, unless the lock has
// them already. The apply has succeeded, so a failure is only a warning.
func addLockEntries(s *session, tree *sitedir.Site) {
	lock, err := completeLock(s, tree, tree.Lock)
	if err == nil && len(lock) > len(tree.Lock) {
		err = writeFiles(tree.Dir, map[string][]byte{site.LockFile: lock.Encode()})
	}

	if err != nil {
		s.warn("cannot update %s: %s", site.LockFile, output.OneLine(err.Error()))
	} else if len(lock) > len(tree.Lock) {
		s.note("Updated %s: commit it.", site.LockFile)
	}
}

// hasOnlyAddedLockEntries reports whether the checkout differs from its commit only by what addLockEntries writes.
// Those entries select the same versions as no entry does. If they made the checkout dirty, a second apply would lock
// out all other checkouts of the commit.
func hasOnlyAddedLockEntries(s *session, c *comparison) bool {
	// A hotfix is compared with its environment's copies, which may be older than the entries.
	committed, ok := c.checkout.CommittedLock(s.ctx)
	if !ok || s.peek("hotfix") != "" {
		return false
	}

	completed, err := completeLock(s, c.local, committed)
	return err == nil && completed.HasSameDigests(c.local.Lock)
}

// upgradeLock implements "muster library upgrade" for the site in the current directory.
func upgradeLock(s *session, org, name string) error {
	// Nothing is sent, so there is neither an upgrade to confirm nor a host to wait for.
	s.reported = true
	s.isWaiting = false
	if flag := s.firstPassed(append(deliveryFlags(), "force", "at", "emergency", "plan")); flag != "" {
		return usagef("in a site, this changes only %s, so --%s would have no effect: omit it", site.LockFile, flag)
	}

	tree, err := s.readSite(".", skipSecrets)
	if err != nil {
		return err
	}

	if !slices.Contains(tree.LibraryApplications(), name) {
		return usagef("the site in this directory doesn't take %q from the library: check the name, or leave the "+
			"directory to upgrade a copy that is not in the site", name)
	}

	// Reading the site has read this application.
	app, _ := library.Get(name)
	want, _ := app.Document()
	lock := tree.Lock.With(&want, s.cmd.Root().Version)
	if lock.HasSameDigests(tree.Lock) {
		s.note("%s already has this program's version of %s", site.LockFile, name)
		return nil
	}

	// The lock has only a digest, so the server's copy stands in for the old version.
	if err := printLibraryDiff(s, org, name, want); err != nil && model.CodeOf(err) != model.NotFound {
		return err
	}

	if s.on("dry-run") {
		s.note("Nothing was done.")
		return nil
	}

	if err := writeFiles(tree.Dir, map[string][]byte{site.LockFile: lock.Encode()}); err != nil {
		return err
	}

	s.note("Updated %s: commit it, and run muster apply.", site.LockFile)
	return nil
}
