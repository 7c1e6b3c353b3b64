package cli

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
)

func applyCommand() command {
	return command{
		use:    "apply [DIR]",
		short:  "Apply a site, and roll the changes out to hosts",
		run:    applyDirectory,
		waits:  waitsForAll,
		writes: true,
		asks:   true,
		long: `Apply a site, and roll the changes out to hosts. A site is a directory with a muster.yaml file: see
muster init. DIR defaults to the current directory.

The command shows the plan, asks for confirmation and waits for the hosts. The server saves either
all the changes or none. All hosts are changed in one rollout, which uses the waves of their
environments. If a step is known to fail on a host, the site is refused unless you pass --force.

To review now and apply later, run muster plan, and pass the ID that it prints to --plan. If the
plan has changed in the meantime, nothing is applied and the exit status is 6.

A site owns the objects and settings that it declares. When you remove one from the site, it stays
on the server until you pass --prune. Pruning asks before it deletes a secret. If another site owns
an object, pass --take-over.

For a host with "machine: true", the command creates the machine and waits until it is ready. If you
remove that key or the host, --prune destroys the machine, after a question that names it. Pruning
never deletes a host with any other machine.

The server records the Git commit with its author and subject. It refuses a checkout that doesn't
contain the site's last applied commit, because applying it would undo that commit. Outside Git, the
file .muster/base records which applies the directory includes.

An environment with promoteFrom receives shared changes only through muster promote. To fix only
that environment, create a branch from the commit that it runs, commit the fix, and pass --hotfix.

The exit status is 0 only if the hosts have applied the site and passed their checks, even when the
site itself hasn't changed. It is 4 if the remaining hosts are offline, paused or outside their
maintenance window.`,
		example: `  muster apply
  muster apply ./site --prune
  muster apply --canary web1 --batch 10%
  muster apply --yes --message 'Raise the upload limit'
  muster apply --hotfix Prod`,
		flags: func(f *pflag.FlagSet) {
			onlyFlag(f)
			f.Bool("force", false, "apply the site even if steps are known to fail on hosts")
			f.Bool("prune", false, "delete the objects and settings that the site owns but no longer declares")
			f.StringP("message", "m", "", "`TEXT` that explains the change (default: the subject of the Git commit)")
			f.Bool("take-over", false, "take ownership of objects and settings that another site owns")
			f.IntSlice("override", nil, "allow the site to bring back this canceled or reverted `REVISION`; may be repeated")
			f.String("hotfix", "", "apply the edits since the last applied commit only to this `ENVIRONMENT`")
			f.String("base", "",
				"apply the site even though it doesn't include the previous apply; the error message prints the `ID` to pass")
			f.Bool("detailed-exitcode", false, "exit with status 2 if there were differences, and 0 only if there were none")
		},
	}
}

// applyDirectory implements "muster apply". With --detailed-exitcode, it returns errDifferences if anything differed.
func applyDirectory(s *session) error {
	dir, err := s.siteDirectory()
	if err != nil {
		return err
	}

	s.review.isManual = true // checkPlan shows the differences along with the plan
	all, err := applyDifferences(s, dir)
	if err == nil && s.expected != nil && s.expected.hasPostponed {
		err = prunePostponed(s, dir)
	}

	if err == nil && s.on("detailed-exitcode") && len(all) > 0 {
		return errDifferences
	}

	return err
}

// applyDifferences applies the site in dir, and returns the differences that it set out to apply.
func applyDifferences(s *session, dir string) ([]site.Difference, error) {
	if env := s.text("hotfix"); env != "" {
		return applyHotfix(s, dir, env)
	}

	c, err := s.compare(dir)
	if err != nil {
		return nil, err
	}

	// An export writes a mask (a placeholder) for each secret, which stands for the value on the server. c.missing lists
	// the secrets for which the server has no value either.
	if c.missing != nil {
		return nil, model.Errorf(model.Conflict,
			"the site has masked secrets whose values the server does not provide: %s; nothing was done: write the values "+
				"into the site, set them with muster secret set, or remove them", strings.Join(c.missing, ", "))
	}

	s.expectDirectory(c.local)
	return applySite(s, c)
}

// siteComparison is a site compared with the server.
type siteComparison struct {
	site.SiteComparison
	checkout *site.Checkout
	last     model.SiteApply // the site's last apply; zero if there is none
	owners   site.Owners
	hotfix   string   // name of the environment that alone receives the differences, or ""
	lacking  []string // what that environment lacks of the site, and the hotfix does not deliver
}

// siteRecords returns the server's records of an organization's sites, or nil if the organization does not exist.
func (s *session) siteRecords(org string) ([]model.Site, error) {
	records, err := s.cl.ListSites(s.ctx, org)
	if model.CodeOf(err) == model.NotFound {
		return nil, nil
	}

	return records, err
}

// compareSite compares a site with the server's version of the organization, which is nil if the organization does not
// exist. records says what each site owns, and which apply came last.
func (s *session) compareSite(local, server *site.Tree, records []model.Site) (*siteComparison, error) {
	checkout, err := site.OpenCheckout(s.ctx, local.Dir)
	if err != nil {
		return nil, err
	}

	c := &siteComparison{checkout: checkout}
	owners := site.Owners{Exported: checkout.Exported()}
	for _, record := range records {
		if record.Name != local.Site {
			owners.Others = append(owners.Others, record.Objects...)
			continue
		}

		owners.Site = record.Objects
		owners.Exported = nil // the first apply has claimed them
		c.last = record.LastApply
	}

	c.owners = owners
	c.SiteComparison = site.CompareSite(local, server, owners)
	if s.peek("hotfix") != "" {
		return c, nil // the rest concerns the site as a whole
	}

	s.noteWarnings(c.Warnings)

	// A directory that equals the server undoes nothing, whatever its history is. That is the case after a rebase.
	equalsServer := len(c.Differences) == 0 && len(s.list("only")) == 0
	if s.text("base") == c.last.ID || equalsServer {
		return c, nil
	}

	if err := checkout.CheckIncludes(s.ctx, local.Site, c.last); err != nil {
		c.Refusal = err
	}

	return c, nil
}

// changesRecord reports whether the server must learn of an apply even if it has no writes.
func (c *siteComparison) changesRecord() bool {
	isNewCommit := c.checkout.Source.Commit != c.last.Commit || c.last.Dirty
	return c.ChangesOwnership() || (c.checkout.IsCommitted() && isNewCommit)
}

// siteRequest returns the body of the request that applies the differences of a site.
func (s *session) siteRequest(c comparison) (model.SiteWrites, error) {
	doc, err := c.site.Writes(s.ctx, s.cl, c.local.Organization)
	const idLength = 12
	doc.ID = strings.ToLower(rand.Text()[:idLength])
	doc.Base = cmp.Or(c.site.last.ID, model.NoSiteApply)
	doc.SiteSource = c.site.checkout.Source
	doc.Message = cmp.Or(s.text("message"), doc.Message)
	doc.TakeOver = s.on("take-over")
	doc.Hotfix = c.site.hotfix
	if doc.Hotfix != "" {
		doc.Base = "" // the versions in the requests protect a hotfix
	}

	doc.Override, _ = s.cmd.Flags().GetIntSlice("override") // the flag exists
	return doc, err
}

// rememberApply records in a site's directory that it includes an apply. A commit needs no such record.
func rememberApply(s *session, checkout *site.Checkout, id string) {
	if checkout.IsCommitted() || s.on("dry-run") {
		return
	}

	if err := checkout.AddBase(id); err != nil {
		s.note("warning: the next apply may be refused, because this one cannot be recorded: %s", output.OneLine(err.Error()))
	}
}

// planSite returns what a request to apply a site would change on hosts.
func (s *session) planSite(org string, doc model.SiteWrites) (*model.Plan, error) {
	_, err := s.cl.DryRun().ApplySite(s.ctx, org, doc, client.Strict())
	if tried, ok := errors.AsType[*client.PlanError](err); ok {
		return &tried.Plan, nil
	}

	if model.CodeOf(err) == model.TooLarge {
		return nil, fmt.Errorf("%w; apply a part at a time with --only, like --only applications", err)
	}

	if err != nil {
		return nil, err
	}

	return nil, errors.New("the server did not return a plan for the dry run: check that --server is a Muster server")
}

// applySite applies a site to the server as one transaction, after creating its organization if necessary. It returns
// the differences that it applied, or in a dry run would apply.
func applySite(s *session, c comparison) ([]site.Difference, error) {
	hasPlanID := s.peek("plan") != ""
	if c.newOrganization && hasPlanID {
		return nil, model.Errorf(model.Conflict, "the organization %q does not exist, so it has no plans; nothing was done",
			c.local.Organization)
	}

	// The transaction runs inside the organization, so that must be created separately. createSiteOrganization returns a
	// new comparison. initial keeps the differences from before, to return if creating the organization was all there was
	// to do.
	var initial []site.Difference
	if c.newOrganization && !s.on("dry-run") {
		initial = c.all
		question := "This creates the organization " + c.local.Organization + "."
		if _, err := s.confirmPlan(differencesText(initial), question, ""); err != nil {
			return nil, err
		}

		var err error
		if c, err = createSiteOrganization(s, c.local); err != nil {
			return nil, err
		}
	}

	if err := checkLeftovers(s, c.site); err != nil {
		return nil, err
	}

	// Select drops the deletions unless --prune is set, and returns the secrets that would be deleted.
	prunedSecrets := c.site.Select(s.on("prune"))
	all := c.site.Differences
	s.expected.machines = c.site.Machines()
	s.expected.hasPostponed = c.site.HasPostponed
	if s.on("dry-run") || s.out.IsDocument() {
		if err := s.printDifferences(all); err != nil {
			return nil, err
		}
	}

	if c.site.Refusal != nil {
		return nil, c.site.Refusal
	}

	rememberApply(s, c.site.checkout, c.site.last.ID)
	if len(all)+len(initial) == 0 {
		s.note("%s", output.OneLine("The site "+c.local.Site+" has no changes to apply."))
	}

	// With --plan, the server must check the ID even if nothing differs.
	if len(all) == 0 && !hasPlanID && !c.site.changesRecord() {
		return initial, nil
	}

	// Only a dry run gets here without an organization, and the server cannot plan for one that doesn't exist.
	if c.newOrganization {
		s.note("the organization does not exist yet, so no host would change")
		return all, nil
	}

	if all, err := sendSite(s, c, prunedSecrets); err != nil || len(all) > 0 {
		return all, err
	}

	return initial, nil
}

// checkLeftovers warns of what a site owns and no longer declares, unless --prune is set. It returns a Conflict error
// if an unreleased revision of the site has written such a leftover, because the apply would then deliver a value that
// is not in the site to hosts that never had it.
func checkLeftovers(s *session, site *siteComparison) error {
	leftovers := site.Leftovers()
	if s.on("prune") || len(leftovers) == 0 || site.Refusal != nil {
		return nil //nolint:nilerr // the caller reports the refusal
	}

	unfinished, err := s.unfinishedRollouts()
	if err != nil {
		return err
	}

	open, err := s.revisionsInState(unfinished, model.RevisionOpen)
	if err != nil {
		return err
	}

	for _, leftover := range leftovers {
		for _, rev := range open {
			// The leftover may be among the objects that are not listed.
			if rev.MoreObjects > 0 || slices.ContainsFunc(rev.Objects, leftover.Includes) {
				return model.Errorf(model.Conflict, "%s is no longer in the site, but would still reach hosts with the "+
					"unreleased revision %d; nothing was done: pass --prune to delete it", leftover, rev.Number)
			}
		}
	}

	for _, leftover := range leftovers {
		s.note("warning: %s is no longer in the site, but stays: pass --prune to delete it", output.OneLine(string(leftover)))
	}

	return nil
}

// createSiteOrganization creates the organization of a site, and compares the site with it.
func createSiteOrganization(s *session, local *site.Tree) (comparison, error) {
	op := client.Op{Name: "organizations.create", Body: map[string]string{"name": local.Organization}}
	if err := s.cl.Call(s.ctx, op, nil); err != nil {
		return comparison{}, err
	}

	s.note("%s", output.OneLine("Created organization "+local.Organization))
	return s.compareWithServer(local)
}

// sendSite checks the plan for a site's differences, and then applies them unless this is a dry run.
func sendSite(s *session, c comparison, prunedSecrets []string) ([]site.Difference, error) {
	all := c.site.Differences
	doc, err := s.siteRequest(c)
	if err != nil {
		return all, err
	}

	if doc.Dirty {
		s.note("warning: the site has changes that are not in commit %.7s: commit them, so that others can build on them",
			doc.Commit)
	}

	plan, err := checkPlan(s, c.local.Organization, doc, prunedSecrets)
	s.text("plan") // marks the flag as used: the dry run in checkPlan has compared the ID
	if err != nil || s.on("dry-run") || (len(all) == 0 && !c.site.changesRecord()) {
		return all, err
	}

	planID, err := confirmSite(s, c, plan, prunedSecrets)
	if err != nil {
		return nil, err
	}

	opts := []client.Option{client.Strict()}
	if planID != "" {
		opts = append(opts, client.WithPlan(planID))
	}

	// Record the apply first. It may take effect without this command: after an approval, or if the response is lost.
	if doc.Hotfix == "" {
		rememberApply(s, c.site.checkout, doc.ID)
	}

	if _, err := s.cl.ApplySite(s.ctx, c.local.Organization, doc, opts...); err != nil {
		return nil, err
	}

	s.revisions.known = model.Revision{Site: doc.Site, Commit: doc.Commit, Author: doc.Author, Message: doc.Message}
	s.release = &release{org: c.local.Organization, rollout: s.rollout.Last()}
	return all, s.printApplied(all)
}

// checkPlan sends op, the request that applies a site's configuration, as a dry run, and prints the resulting plan if
// --dry-run is set. secrets lists the secrets that the request would delete. It returns the plan, or an error if
// the request must not be sent: the server refuses it, or a step is known to fail and --force is not set.
func checkPlan(s *session, org string, doc model.SiteWrites, secrets []string) (*model.Plan, error) {
	p, err := s.planSite(org, doc)
	if err != nil && !strings.Contains(err.Error(), "nothing was done") {
		err = fmt.Errorf("%w; nothing was done", err)
	}

	if err != nil {
		return nil, err
	}

	if s.on("dry-run") && !s.out.IsTabular() {
		s.note("%s", planIDText(p))
	} else if s.on("dry-run") {
		var b strings.Builder
		b.WriteString("\nNothing was done.\n")
		writePlanHosts(&b, p)
		writePlanID(&b, p)
		if _, err := io.WriteString(s.out.W, b.String()); err != nil {
			return nil, err
		}
	}

	if failure := firstFailure(p); !s.on("force") && failure != "" {
		return nil, model.Errorf(model.Invalid,
			"%s; nothing was done: correct the site, or pass --force to apply it anyway", failure)
	}

	if p.Unchecked > 0 {
		s.note("warning: %d of %d hosts were not checked for steps that would fail: "+
			"pass --canary, or set waves for their environments", p.Unchecked, p.Count)
	}

	if len(secrets) > 0 && s.on("dry-run") {
		s.note("warning: %s", secretDeletionText(secrets))
	}

	return p, nil
}

func secretDeletionText(secrets []string) string {
	return output.OneLine("This deletes secrets: " + strings.Join(secrets, ", ") + ".")
}

// confirmSite shows the differences of a site and their plan, and asks for confirmation. It returns the ID of the plan
// to which the request must be bound, or "".
func confirmSite(s *session, c comparison, plan *model.Plan, prunedSecrets []string) (planID string, err error) {
	question := "This applies the site " + c.local.Site + "."
	if len(prunedSecrets) > 0 {
		question += " " + secretDeletionText(prunedSecrets)
	}

	destruction := destructionText(c.site.Machines())
	question = strings.TrimSpace(question + " " + destruction)
	if destruction != "" && s.on("yes") {
		s.note("%s", output.OneLine(destruction))
	}

	switch {
	// A deleted secret or machine cannot be restored, so even a reviewed plan is not enough.
	case (len(prunedSecrets) > 0 || destruction != "") && s.peek("plan") != "":
		return "", s.confirm("yes", output.OneLine(question))
	case len(c.site.Differences) == 0:
		return "", nil
	}

	var b strings.Builder
	writeDifferences(&b, c.site.Differences)
	b.WriteString("\n")
	writePlanHosts(&b, plan)
	return s.confirmPlan(b.String(), question, plan.ID)
}

func differencesText(all []site.Difference) string {
	var b strings.Builder
	writeDifferences(&b, all)
	return b.String()
}

// firstFailure describes the first step of a plan that is known to fail, or returns "".
func firstFailure(p *model.Plan) string {
	// A machine that doesn't exist yet has no facts, so a step that fails without them may still work.
	isExisting := func(host string) bool {
		return !slices.ContainsFunc(p.Machines, func(m model.PlanMachine) bool {
			return m.Host == host && m.Action == model.ActionCreate
		})
	}

	for _, g := range p.Groups {
		if !slices.ContainsFunc(g.Hosts, isExisting) {
			continue
		}

		for _, ch := range g.Changes {
			for _, t := range ch.Tasks {
				if t.Error != "" {
					return fmt.Sprintf("%s would fail on %s: %s", withApplication(t.Description, t.Application),
						someHosts(g.Hosts), t.Error)
				}
			}
		}
	}

	if len(p.Refused) > 0 {
		return fmt.Sprintf("a step would fail on %s: %s", someHosts(p.Refused[0].Hosts), p.Refused[0].Reason)
	}

	return ""
}
