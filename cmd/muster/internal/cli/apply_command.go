package cli

import (
	"cmp"
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"slices"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/api/client"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site/sitedir"
	"github.com/muster-hq/muster/fsm/model"
)

func applyCommand() command {
	return command{
		use:    "apply [DIR]",
		short:  "Apply a site, and roll the changes out to hosts",
		run:    applyDirectory,
		finish: reportApply,
		waits:  waitsForAll,
		writes: true,
		asks:   true,
		long: `Apply a site, and roll the changes out to hosts. A site is a directory with a muster.yaml file: see
muster init. DIR defaults to the current directory.

The command shows the plan, asks for confirmation and waits for the hosts. The server saves either
all the changes or none. All hosts are changed in one rollout, which uses the waves of their
environments. Unless you pass --force, the site is refused if a step is known to fail on a host, or
if a role's new selector matches none of the hosts in an environment where the role had some.

The command also repairs the hosts that don't match the site: it retries failed changes, continues
stopped rollouts and restores drift. So if it fails, fix the cause and run it again.

To review now and apply later, run muster plan, and pass the ID that it prints to --plan. If the
plan has changed in the meantime, nothing is applied and the exit status is 6.

A site owns the objects, fields and settings that it declares. When you remove one from the site,
the next apply deletes it. The plan first lists the applications that it uninstalls and the secrets
that it deletes. If another site owns an object, pass --take-over.

For a host with "machine: true", the command creates the machine and waits until it is ready. It
erases a disk only if you pass --destroy HOST: to destroy a machine that the site no longer declares,
to install a physical server, or to rebuild a machine whose agent never enrolled. Without that flag,
it applies the rest and exits with status 4. Machines that have left the site are destroyed last, and
only if the rest has succeeded. A site never deletes a host with any other machine.

The server records the Git commit with its author and subject. It refuses a checkout that doesn't
contain the site's last applied commit, because applying it would undo that commit. Outside Git, the
file .muster/base records which applies the directory includes.

The file muster.lock records the version of each library application, so that upgrading muster
changes no host. The command adds missing entries, and muster library upgrade changes one.

An environment with promoteFrom receives shared changes only through muster promote. To fix only
that environment, create a branch from the commit that it runs, commit the fix, and pass --hotfix.

The exit status is 0 only if the hosts have applied the site and passed their checks, even when the
site itself hasn't changed. It is 4 if the remaining hosts are offline, paused or outside their
maintenance window.`,
		example: `  muster apply
  muster apply ./site --destroy web3
  muster apply --canary web1 --batch 10%
  muster apply --yes --message 'Raise the upload limit'
  muster apply --hotfix Prod`,
		flags: func(f *pflag.FlagSet) {
			siteFlags(f)
			f.StringP("message", "m", "", "`TEXT` that explains the change (default: the subject of the Git commit)")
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

	c, err := newComparison(s, dir, readSecrets)
	if err != nil {
		return err
	}

	s.review.isManual = true // confirmSite shows the differences along with the plan
	createsOrganization := c.newOrganization
	if env := s.text("hotfix"); env != "" {
		err = applyHotfix(s, c, env)
	} else {
		err = applySite(s, c)
	}

	if err != nil {
		return err
	}

	if unnamed := unnamedDisksError(c.plan.Site); unnamed != nil && !s.on("dry-run") {
		s.unfinished = unnamed
	} else if c.plan.Site.HasPostponed {
		err = deletePostponed(s, dir)
	}

	differed := c.hasWork() || createsOrganization || len(c.plan.Site.Overridden) > 0
	if err == nil && s.on("detailed-exitcode") && differed {
		return errDifferences
	}

	return err
}

// hasWork reports whether the plan has anything to apply or repair. Even without that, the server may have to record
// the site's commit or what it owns, which needs no confirmation.
func (c *comparison) hasWork() bool { return len(c.plan.Site.Differences)+len(c.plan.Repairs) > 0 }

// applySite applies a site as one transaction, after creating its organization if necessary.
func applySite(s *session, c *comparison) error {
	if c.newOrganization && s.peek("plan") != "" {
		return model.Errorf(model.Conflict, "the organization %q does not exist, so it has no plans; nothing was done",
			c.local.Organization)
	}

	if err := c.requestPlan(s); err != nil {
		return err
	}

	c.refusal = cmp.Or(c.uncomparedSecretsError(s), c.refusal)
	if c.newOrganization && c.refusal == nil && !s.on("dry-run") {
		if err := createSiteOrganization(s, c); err != nil {
			return err
		}
	}

	s.expectSite(c.local.Organization, c.local.Site)
	s.expectMachines(c.plan.Site.Machines)
	if err := checkPlan(s, c); err != nil {
		return err
	}

	rememberApply(s, c.checkout, c.last.ID)
	if !c.hasWork() {
		s.note("%s", output.OneLine("The site "+c.local.Site+" has no changes to apply."))
	}

	if err := sendSite(s, c); err != nil || s.on("dry-run") {
		return err
	}

	addLockEntries(s, c.local)
	return nil
}

// rememberApply records in a site's directory that it includes an apply. A commit needs no such record.
func rememberApply(s *session, checkout *sitedir.Checkout, id string) {
	if checkout.IsCommitted() || s.on("dry-run") {
		return
	}

	if err := checkout.AddBase(id); err != nil {
		s.warn("the next apply may be refused, because this one cannot be recorded: %s", output.OneLine(err.Error()))
	}
}

// createSiteOrganization creates the organization in which a site's transaction has to run, and plans again.
func createSiteOrganization(s *session, c *comparison) error {
	org := c.local.Organization
	if _, err := s.confirmPlan(differencesText(c.plan), "This creates the organization "+org+".", ""); err != nil {
		return err
	}

	op := client.Op{Name: "organizations.create", Body: map[string]string{"name": org}}
	if err := s.cl.Call(s.ctx, op, nil); err != nil {
		return err
	}

	s.note("%s", output.OneLine("Created organization "+org))
	c.newOrganization = false
	return c.requestPlan(s)
}

// checkPlan prints a site's plan if --dry-run is set. It returns an error if the request must not be sent: the server
// refuses it, or a step is known to fail and --force is not set.
func checkPlan(s *session, c *comparison) error {
	s.text("plan") // marks the flag as used: the dry run has compared the ID
	if s.on("dry-run") || s.out.IsDocument() {
		if err := s.printDifferences(c.plan); err != nil {
			return err
		}
	}

	switch {
	case model.CodeOf(c.refusal) == model.Conflict: // these say themselves what became of the request
		return c.refusal
	case c.refusal != nil:
		return fmt.Errorf("%w; nothing was done", c.refusal)
	case !s.on("dry-run") || !c.hasWork():
	case c.newOrganization:
		s.note("the organization does not exist yet, so no host would change")
	case !s.out.IsTabular():
		s.note("%s", planIDText(c.plan))
	default:
		if _, err := fmt.Fprintf(s.out.W, "\nNothing was done.%s\n%s\n", c.hostsText(), planIDText(c.plan)); err != nil {
			return err
		}
	}

	if failure := firstFailure(c.plan); !s.on("force") && failure != "" {
		return model.Errorf(model.Invalid,
			"%s; nothing was done: correct the site, or pass --force to apply it anyway", failure)
	}

	if c.plan.Unchecked > 0 {
		s.warn("%d of %d hosts were not checked for steps that would fail: "+
			"pass --canary, or set waves for their environments", c.plan.Unchecked, c.plan.Count)
	}

	return nil
}

// sendSite asks for confirmation and applies a site whose plan has passed checkPlan, unless this is a dry run.
func sendSite(s *session, c *comparison) error {
	if !c.hasWork() || !s.out.IsTabular() || s.peek("plan") != "" {
		noteLeftAlone(s, c.plan)
	}

	if s.on("dry-run") || (!c.hasWork() && !c.plan.Site.HasWrites) {
		return nil
	}

	doc := c.request
	if doc.Dirty {
		s.warn("the site has changes that are not in commit %.7s: commit them, so that others can build on them",
			doc.Commit)
	}

	planID, err := confirmSite(s, c)
	if err != nil {
		return err
	}

	opts := siteOptions(s)
	if planID != "" {
		opts = append(opts, client.WithPlan(planID))
	}

	// Record the apply first. It may take effect without this command: after an approval, or if the response is lost.
	if doc.Hotfix == "" {
		doc.ID = applyID(c)
		rememberApply(s, c.checkout, doc.ID)
	}

	if _, err := s.cl.ApplySite(s.ctx, c.local.Organization, doc, opts...); err != nil {
		return err
	}

	s.revisions.known = model.Revision{Site: doc.Site, Commit: doc.Commit, Author: doc.Author, Message: doc.Message}
	return s.printApplied(c.plan)
}

// applyID returns the ID for an apply. Repeating the same apply must send the same request, so that the server
// recognizes it while it awaits approval. The site itself must not be hashed, because it may contain secrets.
func applyID(c *comparison) string {
	sum := sha256.Sum256([]byte(c.request.Base + c.request.Commit + cmp.Or(c.plan.ID, rand.Text())))
	return fmt.Sprintf("%.6x", sum[:])
}

// confirmSite shows the differences of a site and their plan, and asks for confirmation. It returns the ID of the plan
// to which the request must be bound, or "".
func confirmSite(s *session, c *comparison) (planID string, err error) {
	if !c.hasWork() || s.peek("plan") != "" {
		s.showPlan(lossesText(c.plan))
		return "", nil
	}

	return s.confirmPlan(differencesText(c.plan)+c.hostsText(), "This applies the site "+c.local.Site+".", c.plan.ID)
}

// firstFailure describes the first step of a plan that is known to fail, or returns "".
func firstFailure(p *model.Plan) string {
	isExisting := func(host string) bool { return !createsMachine(p, host) }
	for _, g := range p.Groups {
		hasMachine := slices.ContainsFunc(g.Hosts, isExisting)
		for _, ch := range g.Changes {
			for _, t := range ch.Tasks {
				// For a new machine, a note says that the step may work once the machine has reported its facts.
				if t.Error != "" && (hasMachine || t.Note == "") {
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
