package cli

import (
	"cmp"
	"net/url"
	"path/filepath"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
)

func exportCommand() command {
	return command{
		use:   "export [DIR]",
		short: "Export an organization's configuration as a new site",
		long: `Export an organization's configuration to an empty directory as a site. The site consists of
muster.yaml and a file or directory for each application, platform and distribution. Secrets are
omitted and listed. DIR defaults to the current directory.

To copy the organization to another cluster, pass --with-secrets, and run muster apply there. The
site then lists every host, and reads each secret from a file in DIR/secrets. Those files are not
encrypted, but only you can read them, and Git ignores them. You need the secrets permission in the
whole organization.

An export has the latest configuration, including changes that still wait for a rollout or a
promotion. To move an organization, follow the steps in docs/reference/cluster.md.`,
		example: "  muster export ./site --org acme\n  muster export ./acme --org acme --with-secrets",
		flags: func(f *pflag.FlagSet) {
			f.Bool("with-secrets", false, "write the secrets to private files that the site refers to")
		},
		run: inOrganization(func(s *session, org string) error {
			return exportSite(s, cmp.Or(strings.Join(s.args, ""), "."), org)
		}),
	}
}

// exportSite implements "muster export".
func exportSite(s *session, dir, org string) error {
	op := client.Op{
		Name:   "sites.export",
		Params: map[string]string{"org": org},
		Query:  url.Values{"unmasked": {s.text("with-secrets")}},
	}

	var response []byte
	if err := s.cl.Call(s.ctx, op, &response); err != nil {
		return err
	}

	export, err := decodeKnown[model.SiteExport]("the export", response)
	if err != nil {
		return err
	}

	tree, err := site.DecodeExport(s.ctx, org, export)
	if err != nil {
		return err
	}

	files := &sitedir.Export{Tree: tree}
	if s.on("with-secrets") {
		if err := files.ExtractSecrets(); err != nil {
			return err
		}
	}

	if err := files.WriteSite(dir, org); err != nil {
		return err
	}

	s.noteWarnings(tree.ExportWarnings())
	for _, name := range tree.Masked() {
		s.note("%s", output.OneLine("secret omitted: "+name))
	}

	if s.on("with-secrets") {
		s.note("Any secrets are in %s, unencrypted. Git ignores that directory.", filepath.Join(dir, sitedir.SecretsDir))
		if active := tree.ActiveObjects(); len(active) > 0 {
			s.warn("once you apply this site to another organization, these will be active in both: %s; "+
				"pause or remove them in one of the two first", output.OneLine(strings.Join(active, ", ")))
		}
	}

	checkout, err := sitedir.OpenCheckout(s.ctx, dir)
	if err != nil {
		return err
	}

	for _, id := range export.Applies {
		if err := checkout.AddBase(id); err != nil {
			return err
		}
	}

	// Read the site back, because an export omits some hosts and secrets, and those must never be deleted.
	exported, err := sitedir.ReadSite(dir, sitedir.SiteOptions{})
	if err != nil {
		s.warn("the exported site needs corrections: %s", output.OneLine(err.Error()))
		return nil
	}

	return checkout.SetExported(tree.DeclaredIDs(exported.Tree), export.Applies)
}
