package cli

import (
	"cmp"
	"strings"

	"github.com/muster-hq/muster/api/client/sitedir"
)

func exportCommand() command {
	return command{
		use:   "export [DIR]",
		short: "Export an organization's configuration as a new site",
		long: `Export an organization's configuration to an empty directory as a site. The site consists of
muster.yaml and a file or directory for each application, platform and distribution. Secrets are
omitted and listed. DIR defaults to the current directory.

To move a whole organization to another cluster, including its secrets, use muster org export.`,
		example: "  muster export ./site --org acme",
		run: func(s *session) error {
			dir := cmp.Or(strings.Join(s.args, ""), ".")
			org, err := s.organization()
			if err != nil {
				return err
			}

			return s.exportSite(dir, org)
		},
	}
}

// exportSite implements "muster export".
func (s *session) exportSite(dir, org string) error {
	records, err := s.siteRecords(org)
	if err != nil {
		return err
	}

	tree, err := s.fetchTree(org, sitedir.FetchOptions{})
	if err != nil {
		return err
	}

	if err := tree.WriteSite(dir, org); err != nil {
		return err
	}

	s.noteOmittedSecrets(tree)
	checkout, err := sitedir.OpenCheckout(s.ctx, dir)
	if err != nil {
		return err
	}

	for _, record := range records {
		if err := checkout.AddBase(record.LastApply.ID); err != nil {
			return err
		}
	}

	// Read the site back, because an export omits some hosts and secrets, and those must never be pruned.
	exported, err := sitedir.ReadSite(dir, sitedir.SiteOptions{})
	if err != nil {
		s.note("warning: the exported site needs corrections: %s", oneLine(err.Error()))
		return nil
	}

	return checkout.SetExported(tree.DeclaredIDs(exported))
}

func (s *session) noteOmittedSecrets(tree *sitedir.Tree) {
	for _, name := range tree.Masked() {
		s.note("%s", oneLine("secret omitted: "+name))
	}
}
