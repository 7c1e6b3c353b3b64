package cli

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/go-json-experiment/json/jsontext"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/core/site/check"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
)

// siteFlags adds the flags that decide what a site's plan contains.
func siteFlags(f *pflag.FlagSet) {
	f.StringSlice("only", nil,
		"include only the objects at or below this `PATH`, such as applications/web; may be repeated")
	f.StringSlice("destroy", nil,
		"allow erasing the disk of this `HOST`, to destroy, install or rebuild its machine; may be repeated")
	f.Bool("no-repair", false, "deliver only the changes: don't retry failures, continue rollouts or restore drift")
	f.Bool("force", false, "accept steps that would fail, roles that lose their hosts, and new secrets after a restore")
	f.Bool("take-over", false, "take ownership of what another site owns, and overwrite hand-made objects")
	f.IntSlice("override", nil, "allow the site to bring back this canceled or reverted `REVISION`; may be repeated")
}

// siteArgument returns the directory in the argument, or else the current directory.
func (s *session) siteArgument() string {
	dir := cmp.Or(strings.Join(s.args, ""), ".")
	if filepath.Base(dir) == sitedir.SiteFile {
		dir = filepath.Dir(dir)
	}

	return dir
}

// siteDirectory is like siteArgument, but returns an error if the directory is not a site.
func (s *session) siteDirectory() (string, error) {
	dir := s.siteArgument()
	if sitedir.IsSite(dir) {
		return dir, nil
	}

	s.siteMistake = "the site has no " + sitedir.SiteFile
	if _, err := os.Stat(filepath.Join(dir, "definition.json")); err == nil {
		return "", usagef("%s has ComodIT's layout, and is not a site: import it with ComodIT's client, and then "+
			"create a site with muster export", dir)
	}

	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return "", usagef("%s is a file, but a site is a directory with a %s: specify the directory; for a single "+
			"application, use muster app create -f %[1]s or muster app edit -f %[1]s", dir, sitedir.SiteFile)
	}

	return "", usagef("%s is not a site, because it has no %s: specify the directory of a site, or create one with "+
		"muster init", dir, sitedir.SiteFile)
}

// readDirectory reads the site in dir, restricted to the paths in --only.
//
// The target organization is the one in --org, else the one that the directory names, else the default.
func (s *session) readDirectory(dir string, secrets secretMode) (*sitedir.Site, error) {
	tree, err := s.readSite(dir, secrets)
	if err != nil {
		return nil, err
	}

	s.org = cmp.Or(s.text("org"), tree.Organization)
	org, err := s.organizationFor(dir)
	if err != nil {
		return nil, err
	}

	if org != tree.Organization {
		tree.Rename(org)
	}

	// The permission depends on the organization, which is only known once the site has been read.
	if secrets == readSecretsIfPermitted && len(tree.UnreadSecrets()) > 0 && !s.lacksSecretsPermission(tree) {
		return s.readDirectory(dir, readSecrets)
	}

	s.noteWarnings(check.Warnings(s.ctx, tree))
	if err := s.checkOnly(tree); err != nil {
		return nil, err
	}

	tree = tree.Only(s.list("only")...)
	s.noteWarnings(tree.IgnoredFiles())
	for _, sentence := range tree.VaultReaders() {
		s.note("%s", output.OneLine(sentence))
	}

	return tree, nil
}

// comparison is a site with the server's plan for applying it.
type comparison struct {
	local    *sitedir.Site
	checkout *sitedir.Checkout
	last     model.SiteApply // the site's last apply; zero if there is none
	request  model.SiteRequest
	contents site.Contents

	// plan always has the site's differences. It has the hosts only if plan.DryRun is set.
	plan            *model.Plan
	refusal         error // why the site cannot be applied, or nil
	newOrganization bool
}

// newComparison reads the site in dir, and prepares the request that applies it.
func newComparison(s *session, dir string, secrets secretMode) (c *comparison, err error) {
	c = &comparison{contents: site.Contents{}}
	if c.local, err = s.readDirectory(dir, secrets); err != nil {
		return nil, err
	}

	if c.checkout, err = sitedir.OpenCheckout(s.ctx, dir); err != nil {
		return nil, err
	}

	c.checkout.Source.Dirty = c.checkout.Source.Dirty && !hasOnlyAddedLockEntries(s, c)

	records, err := s.cl.ListSites(s.ctx, c.local.Organization)
	c.newOrganization = model.CodeOf(err) == model.NotFound
	if err != nil && !c.newOrganization {
		return nil, err
	}

	c.request = model.SiteRequest{
		Site:       c.local.Site,
		Objects:    c.local.Encode(c.contents),
		Only:       s.list("only"),
		Destroy:    s.list("destroy"),
		Omitted:    c.local.Omitted,
		Force:      s.on("force"),
		Base:       model.NoSiteApply,
		SiteSource: c.checkout.Source,
		Exported:   c.checkout.Exported(),
		TakeOver:   s.on("take-over"),
	}

	c.request.Message = cmp.Or(s.text("message"), c.request.Message)
	c.request.Override, _ = s.cmd.Flags().GetIntSlice("override") // the flag exists
	if i := slices.IndexFunc(records, func(record model.Site) bool { return record.Name == c.local.Site }); i >= 0 {
		c.last = records[i].LastApply
		c.request.Base = cmp.Or(c.last.ID, model.NoSiteApply)
		if !c.checkout.IsExportOf(c.last) {
			c.request.Exported = nil // the first apply after the export has claimed them
		}
	}

	c.request.Merged, err = mergedHotfixes(s, c)
	return c, err
}

// siteOptions returns the options of the request that applies a site, and of its dry run.
func siteOptions(s *session) (options []client.Option) {
	if s.on("no-repair") {
		options = append(options, client.WithNoRepair(true))
	}

	// A branch could declare any path on a host, to see its content in the diff.
	if s.on("no-secrets") {
		options = append(options, client.WithNoHostFiles(true))
	}

	return options
}

// requestPlan sets c.plan and c.refusal. It returns an error if the site could not even be compared.
func (c *comparison) requestPlan(s *session) error {
	if c.newOrganization {
		c.plan = &model.Plan{Site: new(site.CompareWithNothing(c.local.Tree))}
	} else if err := c.tryOnServer(s); err != nil {
		return withOnlyHint(err)
	}

	s.noteWarnings(c.plan.Site.Warnings)
	if reason := c.plan.Site.Refusal; reason != "" {
		c.refusal = model.Errorf(model.Conflict, "%s", reason)
	}

	// The apply will read these secrets, so it won't be refused for lacking them.
	if c.hasUnreadNewSecrets() {
		c.refusal = nil
	}

	// A directory that equals the server undoes nothing, whatever its history is. That is the case after a rebase.
	equalsServer := len(c.plan.Site.Differences)+len(c.request.Only) == 0
	if s.text("base") != c.last.ID && !equalsServer && c.request.Hotfix == "" {
		c.refusal = cmp.Or(c.checkout.CheckIncludes(s.ctx, c.local.Site, c.last), c.refusal)
	}

	return nil
}

// tryOnServer adds the contents that the server lacks to the request, and sends it as a dry run.
func (c *comparison) tryOnServer(s *session) error {
	org := c.local.Organization
	compared, err := s.cl.Direct().CompareSite(s.ctx, org, c.request)
	if err != nil {
		return err
	}

	for _, digest := range compared.Missing {
		c.request.Contents = append(c.request.Contents, append([]byte{}, c.contents[digest]...))
	}

	_, err = s.cl.DryRun().ApplySite(s.ctx, org, c.request, siteOptions(s)...)
	if tried, ok := errors.AsType[*client.PlanError](err); ok && tried.Plan.Site != nil {
		c.plan = &tried.Plan
		return nil
	}

	if err == nil {
		return errors.New("the server did not return a plan: check that --server is a Muster server")
	}

	refusals := []model.Code{model.Invalid, model.Conflict, model.Forbidden, model.NotFound, model.TooLarge}
	if !slices.Contains(refusals, model.CodeOf(err)) {
		return err
	}

	// The differences help to understand a refusal, and are all that a caller without permission to apply can get.
	c.refusal = withOnlyHint(err)
	if len(compared.Missing) > 0 {
		if compared, err = s.cl.Direct().CompareSite(s.ctx, org, c.request); err != nil {
			return err
		}
	}

	c.plan = &model.Plan{Site: &compared, LeftAlone: compared.LeftAlone()}
	return nil
}

func withOnlyHint(err error) error {
	if model.CodeOf(err) == model.TooLarge {
		return fmt.Errorf("%w; apply a part at a time with --only, like --only applications/NAME", err)
	}

	return err
}

// checkOnly returns an error if a path in --only names nothing that the directory describes.
func (s *session) checkOnly(tree *sitedir.Site) error {
	for _, path := range s.list("only") {
		part := tree.Only(path)
		if len(part.Objects) == 0 && !part.HasCollection() {
			return usagef(
				"--only %s: the directory declares nothing at this path: specify an object or a type of object, such as "+
					"applications/web or roles", path)
		}
	}

	return nil
}

// printApplied prints a line for each difference that was applied.
func (s *session) printApplied(plan *model.Plan) error {
	if s.out.IsDocument() {
		return nil // the differences were printed before the question
	}

	if !s.out.IsTabular() {
		return s.printDifferences(plan)
	}

	for _, d := range plan.Site.Differences {
		separator := " "
		if d.AwaitsPlatform {
			separator = " is being "
		}

		verb := map[string]string{site.Create: "created", site.Update: "updated", site.Delete: "deleted"}[d.Action]
		if _, err := fmt.Fprintln(s.out.W, output.OneLine(d.Title+separator+verb+changedSettings(d))); err != nil {
			return err
		}
	}

	return nil
}

// changedSettings returns the settings that a difference changes, as in ": settings/port, settings/level", or "".
func changedSettings(d model.SiteDifference) string {
	var names []string
	for _, f := range d.Fields {
		if strings.HasPrefix(f.Name, "settings/") {
			names = append(names, f.Name)
		}
	}

	if len(names) == 0 {
		return ""
	}

	return ": " + strings.Join(names, ", ")
}

// loss is an application that a plan uninstalls, or a secret that it deletes or restores. It has the fields of a
// difference.
type loss struct {
	model.SiteDifference
	Hosts []string `json:"hosts,omitempty"`
}

// losses returns what every output format lists before the differences, so that a reviewer can't miss it.
func losses(plan *model.Plan) (all []loss) {
	for _, name := range slices.Sorted(maps.Keys(plan.Uninstalls)) {
		hosts := plan.Uninstalls[name]
		all = append(all, loss{Hosts: hosts, SiteDifference: model.SiteDifference{
			Action: "uninstall",
			Kind:   "application",
			Path:   "applications/" + name,
			Title:  name + " from " + someHosts(hosts),
		}})
	}

	for _, path := range plan.DeletedSecrets {
		secret := model.SiteDifference{Action: site.Delete, Kind: "secret", Path: path, Title: "the secret " + path}
		all = append(all, loss{SiteDifference: secret})
	}

	if plan.Site == nil {
		return all
	}

	for _, restored := range plan.Site.RestoredSecrets {
		all = append(all, loss{SiteDifference: model.SiteDifference{
			Action: "restore",
			Kind:   "secret",
			Path:   restored.Path,
			Title:  "the earlier value of the secret " + restored.Path + " (to rotate it: " + restored.Rotate + ")",
		}})
	}

	return all
}

func lossesText(plan *model.Plan) string {
	var b strings.Builder
	for _, l := range losses(plan) {
		fmt.Fprintf(&b, "This %ss %s.\n", l.Action, output.OneLine(l.Title))
	}

	return b.String()
}

// printDifferences prints the losses and differences of a site's plan. The formats for scripts add its repairs, and
// the paths of the secrets that it has not compared.
func (s *session) printDifferences(plan *model.Plan, uncompared ...string) error {
	if !s.out.IsDocument() && s.out.Format != "name" {
		_, err := io.WriteString(s.out.W, differencesText(plan))
		return err
	}

	items := []json.RawMessage{}
	for _, l := range losses(plan) {
		items = append(items, model.ToJSON(l))
	}

	for _, d := range plan.Site.Differences {
		items = append(items, model.ToJSON(d))
	}

	for _, repair := range plan.Repairs {
		items = append(items, model.ToJSON(model.SiteDifference{
			Action: string(repair.Kind),
			Kind:   "host",
			Path:   "environments/" + strings.Replace(repair.Host, "/", "/hosts/", 1),
			Title:  repair.Host + ": " + repair.Reason,
		}))
	}

	for _, path := range uncompared {
		secret := model.SiteDifference{Action: "uncompared", Kind: "secret", Path: path, Title: "the secret " + path}
		items = append(items, model.ToJSON(secret))
	}

	return s.printList(items, output.Columns("PATH", "path"))
}

// differencesText has a line for each loss, object and field of a site's plan, and diffs of strings.
func differencesText(plan *model.Plan) string {
	var b strings.Builder
	if text := lossesText(plan); text != "" {
		b.WriteString(text + "\n")
	}

	for _, d := range plan.Site.Differences {
		sign := map[string]string{site.Create: "+", site.Update: "~", site.Delete: "-"}[d.Action]
		fmt.Fprintf(&b, "%s %s\n", sign, output.OneLine(d.Title))
		for _, f := range d.Fields {
			writeField(&b, f)
		}

		for _, edit := range d.Undoes {
			fmt.Fprintf(&b, "    This undoes an edit outside the site: %s.\n", output.OneLine(edit))
		}
	}

	return b.String()
}

// writeField writes how a field differs: as a diff if there is one, or else as "server value -> local value".
func writeField(b *strings.Builder, f model.SiteField) {
	if f.Diff != "" {
		fmt.Fprintf(b, "    %s:\n", output.OneLine(f.Name))
		for line := range strings.Lines(f.Diff) {
			fmt.Fprintf(b, "      %s\n", output.OneLine(strings.TrimSuffix(line, "\n")))
		}

		return
	}

	fmt.Fprintf(b, "    %s: %s -> %s\n", output.OneLine(f.Name), fieldValueText(f.Server), fieldValueText(f.Folder))
}

// fieldValueText returns a value as JSON, without the escapes for HTML that the server has added. An addition
// is a string that already contains JSON, so it isn't quoted again.
func fieldValueText(value json.RawMessage) string {
	var addition string
	if json.Unmarshal(value, &addition) == nil && strings.HasPrefix(addition, site.TagAdd+" ") {
		return output.OneLine(addition)
	}

	text := jsontext.Value(slices.Clone(value))
	if err := text.Format(); err != nil {
		return "(none)"
	}

	return output.OneLine(string(text))
}
