package cli

import (
	"os"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
)

// applyHotfix implements "muster apply --hotfix". It sends the edits between the applied commit from which the checkout
// has branched and the checkout itself, and they change only one environment.
func applyHotfix(s *session, c *comparison, env string) error {
	if name := s.firstPassed([]string{"only", "take-over", "base", "destroy"}); name != "" {
		return usagef("--hotfix cannot be combined with --%s, because it sends only the edits since an applied "+
			"commit: omit one of them", name)
	}

	if err := planHotfix(s, c, env); err != nil {
		return err
	}

	s.expectSite(c.local.Organization, c.local.Site)

	// The next hotfix starts from this commit, so it could not revert an additional edit.
	if c.refusal == nil && c.request.Dirty && !s.on("dry-run") {
		c.refusal = model.Errorf(model.Conflict, "the site has changes that are not in commit %.7s; nothing was done: "+
			"commit them, because a hotfix is identified by its commit", c.request.Commit)
	}

	if err := checkPlan(s, c); err != nil {
		return err
	}

	if lacking := c.plan.Site.Lacking; len(lacking) > 0 {
		text := env + " differs from this checkout in objects that the hotfix does not edit: " + strings.Join(lacking, ", ")
		if len(c.plan.Site.Differences) == 0 {
			return model.Errorf(model.Conflict, "%s; nothing was done: promote those changes first, or start from the "+
				"commit that %s runs. To replace a secret from !env or !file, run muster secret set KEY --env %s",
				text, env, model.ShellWord(env))
		}

		s.warn("%s", output.OneLine(text))
	}

	if c.hasWork() {
		return sendSite(s, c)
	}

	s.note("%s", output.OneLine(env+" has this hotfix already"))
	return nil
}

// planHotfix adds the commit from which the checkout has branched to the request, and requests its plan.
func planHotfix(s *session, c *comparison, env string) error {
	if c.request.Commit == "" {
		return usagef("--hotfix needs a site in Git, because it sends the edits since an applied commit")
	}

	commit, err := hotfixBase(s, c, env)
	if err != nil {
		return err
	}

	hotfix, err := readHotfix(s, c.local, c.checkout, commit)
	if err != nil {
		return err
	}

	if hotfix.IsEmpty() && !runsCommit(s, c.local.Organization, env, commit) {
		return model.Errorf(model.Conflict, "the site has no edits since commit %.7s, which was applied already: "+
			"start a branch from the commit that %s runs, which muster promote lists", commit, env)
	}

	c.request.Hotfix = env
	c.request.Before = hotfix.Base.Encode(c.contents)
	c.request.Base = "" // the server compares Before with the environment instead
	c.request.Exported = nil
	return c.requestPlan(s)
}

// runsCommit reports whether an environment is known to run a commit.
func runsCommit(s *session, org, env, commit string) bool {
	tracks, _ := s.cl.ListTracks(s.ctx, org) // without the list, it is not known
	hasCommit := func(rev model.Revision) bool { return rev.Commit == commit }
	return slices.ContainsFunc(tracks, func(track model.Track) bool {
		return track.Environment == env && (track.Commit == commit || slices.ContainsFunc(track.Hotfixes, hasCommit))
	})
}

// hotfixBase returns the newest commit in the checkout's history that was applied, either normally or as a hotfix that
// the environment has.
func hotfixBase(s *session, c *comparison, env string) (string, error) {
	local := c.local
	revisions, err := s.cl.ListRevisions(s.ctx, local.Organization, client.WithSite(local.Site))
	if err != nil {
		return "", err
	}

	applied := map[string]bool{c.last.Commit: true}
	for _, rev := range revisions {
		isUndone := rev.State == model.RevisionCanceled || rev.State == model.RevisionReverted
		if rev.Kind != model.RevisionHotfix || (rev.Environment == env && !isUndone) {
			applied[rev.Commit] = true
		}
	}

	commit, err := c.checkout.NewestOf(s.ctx, applied)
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
func readHotfix(s *session, local *sitedir.Site, checkout *sitedir.Checkout, commit string) (site.Hotfix, error) {
	hotfix := site.Hotfix{Edited: local.Tree}
	dir, err := os.MkdirTemp("", "muster-hotfix-")
	if err != nil {
		return hotfix, err
	}

	defer os.RemoveAll(dir)

	extracted, err := checkout.Extract(s.ctx, commit, dir)
	if err != nil {
		return hotfix, err
	}

	// A file with a secret is usually not in Git. Both versions are then compared without their secrets, apart from
	// the files of Vault and SOPS, which are in Git and may be what the hotfix edits.
	how := sitedir.SiteOptions{Getenv: s.env, Vault: s.vault, SOPS: s.sops, IsCommit: true}
	base, err := sitedir.ReadSite(extracted, how)
	if err != nil {
		how.Getenv = nil
		if base, err = sitedir.ReadSite(extracted, how); err != nil {
			return hotfix, usagef("the site cannot be read at commit %.7s, from which the hotfix starts: %v", commit, err)
		}

		edited, err := sitedir.ReadSite(local.Dir, sitedir.SiteOptions{Vault: s.vault, SOPS: s.sops})
		if err != nil {
			return hotfix, usageError(err)
		}

		hotfix.Edited = edited.Tree
	}

	hotfix.Base = base.Tree
	for _, tree := range []*site.Tree{hotfix.Base, hotfix.Edited} {
		if tree.Organization != local.Organization {
			tree.Rename(local.Organization)
		}
	}

	return hotfix, nil
}

// mergedHotfixes returns the commits of the site's hotfixes that the checkout contains.
func mergedHotfixes(s *session, c *comparison) (commits []string, err error) {
	if c.newOrganization || c.request.Commit == "" {
		return nil, nil
	}

	tracks, err := s.cl.ListTracks(s.ctx, c.local.Organization)
	if err != nil && model.CodeOf(err) != model.Forbidden {
		return nil, err
	}

	for _, track := range tracks {
		for _, hotfix := range track.Hotfixes {
			commit, err := c.checkout.NewestOf(s.ctx, map[string]bool{hotfix.Commit: true})
			if err != nil {
				return nil, err
			}

			if commit != "" {
				commits = append(commits, commit)
			}
		}
	}

	return commits, nil
}
