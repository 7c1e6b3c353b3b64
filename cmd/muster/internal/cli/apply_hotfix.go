package cli

import (
	"errors"
	"os"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
)

// applyHotfix implements "muster apply --hotfix". It sends the edits between the applied commit from which the checkout
// has branched and the checkout itself, and they change only one environment.
func applyHotfix(s *session, dir, env string) ([]site.Difference, error) {
	if name := s.firstPassed([]string{"only", "take-over", "base"}); name != "" {
		return nil, usagef("--hotfix cannot be combined with --%s, because it sends only the edits since an applied "+
			"commit: omit one of them", name)
	}

	local, err := s.readDirectory(dir)
	if err != nil {
		return nil, err
	}

	// The comparison and the requests must use the environment's version of each object.
	latest := s.cl
	s.cl = latest.InTrack(env)
	defer func() { s.cl = latest }()

	c, err := compareHotfix(s, latest, local, env)
	if err != nil {
		return nil, err
	}

	s.expected = &expectation{
		org:      local.Organization,
		concerns: func(h model.HostSummary) bool { return h.Environment == env && local.Concerns(h) },
	}

	s.noteWarnings(c.site.Warnings)
	if c.site.Refusal == nil {
		c.site.Refusal = checkHotfixIsComplete(s, c.site)
	}

	prunedSecrets := c.site.Select(true) // without --prune, a deletion was refused
	all := c.site.Differences
	if s.on("dry-run") || s.out.IsDocument() {
		if err := s.printDifferences(all); err != nil {
			return nil, err
		}
	}

	switch {
	case c.site.Refusal != nil:
		return nil, c.site.Refusal
	case len(all) > 0:
		if len(c.site.lacking) > 0 {
			s.note("warning: %s", output.OneLine(lackingText(c.site)))
		}

		return sendSite(s, c, prunedSecrets)
	case len(c.site.lacking) > 0:
		return nil, model.Errorf(model.Conflict, "%s; nothing was done: promote those changes first, or start from the "+
			"commit that %s runs. To replace a secret from !env or !file, run muster secret set KEY --env %s",
			lackingText(c.site), env, model.ShellWord(env))
	case s.peek("plan") != "":
		return nil, model.Errorf(model.Conflict, "the plan has changed: %s has this hotfix already; nothing was done", env)
	}

	if err := checkNoneCanceled(s, latest, local, env); err != nil {
		return nil, err
	}

	s.note("%s", output.OneLine(env+" has this hotfix already"))
	return nil, nil
}

// checkHotfixIsComplete returns a Conflict error unless the hotfix delivers exactly the edits up to its commit. The
// next hotfix starts from that commit, so it could neither deliver an omitted edit nor revert an additional one.
func checkHotfixIsComplete(s *session, site *siteComparison) error {
	if leftovers := site.Leftovers(); len(leftovers) > 0 && !s.on("prune") {
		names := make([]string, len(leftovers))
		for i, leftover := range leftovers {
			names[i] = string(leftover)
		}

		return model.Errorf(model.Conflict, "this hotfix deletes %s; nothing was done: pass --prune to allow that",
			strings.Join(names, ", "))
	}

	if source := site.checkout.Source; source.Dirty && !s.on("dry-run") {
		return model.Errorf(model.Conflict, "the site has changes that are not in commit %.7s; nothing was done: "+
			"commit them, because a hotfix is identified by its commit", source.Commit)
	}

	return nil
}

// lackingText says in what the environment of a hotfix will still differ from the checkout.
func lackingText(site *siteComparison) string {
	return site.hotfix + " differs from this checkout in objects that the hotfix does not edit: " +
		strings.Join(site.lacking, ", ")
}

// checkNoneCanceled returns an error if a host still has a canceled hotfix or promotion of an environment.
func checkNoneCanceled(s *session, cl *client.Client, local *site.Tree, env string) error {
	revisions, err := cl.ListRevisions(s.ctx, local.Organization)
	if err != nil {
		return err
	}

	var canceled model.Rollout
	for _, rev := range revisions {
		if rev.Environment == env && rev.State == model.RevisionCanceled {
			canceled.Revisions = append(canceled.Revisions, rev.Number)
		}
	}

	reason, err := s.hostsAheadReason([]model.Rollout{canceled})
	if err != nil || reason == "" {
		return err
	}

	return &statusError{status: exitTasksFailed, err: errors.New(reason)}
}

// compareHotfix compares a site with an environment's version of the desired state, and keeps only the differences that
// come from the hotfix. latest is a client that reads the latest state.
func compareHotfix(s *session, latest *client.Client, local *site.Tree, env string) (c comparison, err error) {
	checkout, err := site.OpenCheckout(s.ctx, local.Dir)
	if err != nil {
		return c, err
	}

	if checkout.Source.Commit == "" {
		return c, usagef("--hotfix needs a site in Git, because it sends the edits since an applied commit")
	}

	commit, err := hotfixBase(s, latest, local, checkout, env)
	if err != nil {
		return c, err
	}

	hotfix, err := readHotfix(s, local, checkout, commit)
	if err != nil {
		return c, err
	}

	if hotfix.IsEmpty() && !runsCommit(s, latest, local.Organization, env, commit) {
		return c, model.Errorf(model.Conflict, "the site has no edits since commit %.7s, which was applied already: "+
			"start a branch from the commit that %s runs, which muster promote lists", commit, env)
	}

	if c, err = s.compareWithServer(local); err != nil {
		return c, err
	}

	// The site's record lacks what an earlier hotfix has created, and what the latest state has pruned since.
	owners := c.site.owners
	if c.server != nil {
		owners.Exported = c.server.DeclaredIDs(hotfix.Base)
	}

	before := site.CompareSite(hotfix.Base, c.server, owners)
	c.site.SiteComparison = site.CompareSite(local, c.server, owners)
	c.site.lacking = hotfix.Restrict(&c.site.SiteComparison, before, env)
	c.site.hotfix = env
	return c, nil
}

// runsCommit reports whether an environment is known to run a commit.
func runsCommit(s *session, cl *client.Client, org, env, commit string) bool {
	tracks, _ := cl.ListTracks(s.ctx, org) // without the list, it is not known
	hasCommit := func(rev model.Revision) bool { return rev.Commit == commit }
	return slices.ContainsFunc(tracks, func(track model.Track) bool {
		return track.Environment == env && (track.Commit == commit || slices.ContainsFunc(track.Hotfixes, hasCommit))
	})
}

// hotfixBase returns the newest commit in the checkout's history that was applied, either normally or as a hotfix that
// the environment has.
func hotfixBase(
	s *session, cl *client.Client, local *site.Tree, checkout *site.Checkout, env string,
) (string, error) {
	revisions, err := cl.ListRevisions(s.ctx, local.Organization, client.WithSite(local.Site))
	if err != nil {
		return "", err
	}

	records, err := cl.ListSites(s.ctx, local.Organization)
	if err != nil {
		return "", err
	}

	applied := map[string]bool{}
	for _, record := range records {
		if record.Name == local.Site {
			applied[record.LastApply.Commit] = true
		}
	}

	for _, rev := range revisions {
		isUndone := rev.State == model.RevisionCanceled || rev.State == model.RevisionReverted
		if rev.Kind != model.RevisionHotfix || (rev.Environment == env && !isUndone) {
			applied[rev.Commit] = true
		}
	}

	commit, err := checkout.NewestOf(s.ctx, applied)
	if err != nil {
		return "", err
	}

	if commit == "" {
		return "", model.Errorf(model.Conflict, "no commit in this checkout's history was applied to site %s: "+
			"start a branch from the commit that %s runs, which muster promote lists", local.Site, env)
	}

	return commit, nil
}

// readHotfix returns the edit from a commit to the checkout, whose content is local.
func readHotfix(s *session, local *site.Tree, checkout *site.Checkout, commit string) (site.Hotfix, error) {
	hotfix := site.Hotfix{Edited: local}
	dir, err := os.MkdirTemp("", "muster-hotfix-")
	if err != nil {
		return hotfix, err
	}

	defer func() { _ = os.RemoveAll(dir) }()

	extracted, err := checkout.Extract(s.ctx, commit, dir)
	if err != nil {
		return hotfix, err
	}

	// A file with a secret is usually not in Git. Both versions are then compared without their secrets.
	if hotfix.Base, err = site.ReadSite(extracted, site.SiteOptions{Getenv: s.env}); err != nil {
		if hotfix.Base, err = site.ReadSite(extracted, site.SiteOptions{}); err != nil {
			return hotfix, usagef("the site cannot be read at commit %.7s, from which the hotfix starts: %v", commit, err)
		}

		if hotfix.Edited, err = site.ReadSite(local.Dir, site.SiteOptions{}); err != nil {
			return hotfix, usageError(err)
		}
	}

	for _, tree := range []*site.Tree{hotfix.Base, hotfix.Edited} {
		if tree.Organization != local.Organization {
			tree.Rename(local.Organization)
		}
	}

	return hotfix, nil
}
