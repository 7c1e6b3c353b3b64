package cli

import (
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
)

func planCommand() command {
	return command{
		use:   "plan [DIR]",
		short: "Show what muster apply would change",
		run:   planDirectory,
		forms: []string{formMarkdown},
		long: `Compare a site with the server, and show what muster apply would do on each host. Nothing is
changed. DIR defaults to the current directory.

The plan marks objects that would be created with +, changed with ~, and deleted by --prune with -.
It ignores fields and types of objects that the site doesn't mention, and fields that only the
server sets. It never shows secrets.

With --detailed-exitcode, the exit status is also 2 while one of the site's rollouts is unfinished
or failing on a host.

-o markdown prints the plan as a comment for a pull request, and fails if muster apply would be
refused. The last line contains the plan's ID, which you can pass to muster apply --prune --plan.`,
		example: "  muster plan\n" +
			"  muster plan ./site --detailed-exitcode || echo differs\n" +
			"  muster plan -o markdown > comment.md",
		aliases: []string{"diff"},
		flags: func(f *pflag.FlagSet) {
			onlyFlag(f)
			f.Bool("take-over", false, "with -o markdown, show the plan for muster apply --take-over")
			f.IntSlice("override", nil, "with -o markdown, show the plan for muster apply --override `REVISION`")
			f.Bool("detailed-exitcode", false, "exit with status 2 if there are differences, and 0 only if there are none")
		},
	}
}

// planDirectory implements "muster plan". With --detailed-exitcode, it returns errDifferences if anything differs.
func planDirectory(s *session) error {
	dir, err := s.siteDirectory()
	if err != nil {
		return err
	}

	c, err := s.compare(dir)
	if err != nil {
		return err
	}

	s.noteMissing(c.missing)
	if s.out.Format == formMarkdown {
		err = printMarkdown(s, c)
	} else {
		err = s.printDifferences(c.all)
	}

	if err != nil {
		return err
	}

	differs := len(c.all) > 0 || len(c.site.Added) > 0 || c.site.Refusal != nil
	if !differs && s.out.IsTabular() {
		s.note("The site and the server have no differences.")
	}

	plan, refusal := trySite(s, c)
	if refusal != nil {
		s.note("warning: muster apply would be refused: %s", output.OneLine(refusal.Error()))
	}

	if plan != nil && s.out.IsTabular() {
		if _, err := io.WriteString(s.out.W, sitePlanText(c, plan)); err != nil {
			return err
		}
	}

	switch {
	case !s.on("detailed-exitcode"):
	case differs:
		return errDifferences
	default:
		return s.checkSiteApplied(c.local)
	}

	return nil
}

// trySite returns what applying a site would do on hosts, or the reason why it would be refused. Both are nil if
// nothing differs, or if the dry run fails for another reason, such as a lack of permission.
func trySite(s *session, c comparison) (plan *model.Plan, refusal error) {
	if c.site.Refusal != nil || c.newOrganization || len(c.all) == 0 || s.out.Format == formMarkdown {
		return nil, c.site.Refusal
	}

	plan, err := planComparison(s, c)
	if model.CodeOf(err) == model.Conflict {
		return nil, err
	}

	return plan, nil
}

// planComparison requests a dry run of applying the compared site, unless the site is already known to be refused.
func planComparison(s *session, c comparison) (*model.Plan, error) {
	if c.site.Refusal != nil {
		return nil, c.site.Refusal
	}

	doc, err := s.siteRequest(c)
	if err != nil {
		return nil, err
	}

	return s.planSite(c.local.Organization, doc)
}

// sitePlanText formats the part of "muster plan" that concerns hosts.
func sitePlanText(c comparison, plan *model.Plan) string {
	var b strings.Builder
	b.WriteString("\n")
	writePlanHosts(&b, plan)
	if plan.ID == "" {
		return b.String()
	}

	flags := "--plan " + output.OneLine(plan.ID)
	if slices.ContainsFunc(c.all, func(d site.Difference) bool { return d.Action == site.Delete }) {
		flags = "--prune " + flags
	}

	return b.String() + "\nTo apply exactly this, run muster apply with " + flags + "\n"
}

// formMarkdown is the output of muster plan for a pull request.
const formMarkdown = "markdown"

// printMarkdown prints the differences as a comment for a pull request. It adds the plan for the hosts. If
// applying the site would be refused, the comment says so, and the refusal is returned.
func printMarkdown(s *session, c comparison) error {
	var b strings.Builder
	fmt.Fprintf(&b, "### Muster: objects that differ: %d\n", len(c.all))
	if len(c.all) > 0 {
		var objects strings.Builder
		writeDifferences(&objects, c.all)
		writeBlock(&b, objects.String())
	}

	var refusal error
	if !c.newOrganization {
		refusal = writeMarkdownPlan(s, &b, c)
	}

	if _, err := io.WriteString(s.out.W, b.String()); err != nil {
		return err
	}

	return refusal
}

// writeMarkdownPlan requests a dry run of applying a site, and writes the effect on hosts and the plan's ID to b, for a
// pull request comment. It returns the reason why applying the site would be refused, or nil. A reviewer's lack of
// permission for the dry run is not such a reason.
func writeMarkdownPlan(s *session, b *strings.Builder, c comparison) (refusal error) {
	p, err := planComparison(s, c)
	var hosts strings.Builder
	switch {
	case model.CodeOf(err) == model.Forbidden:
		hosts.WriteString("There is no plan for hosts, because it needs permission to apply: " +
			output.OneLine(err.Error()) + "\n")
	case err != nil:
		refusal = err
	case firstFailure(p) != "":
		refusal = model.Errorf(model.Invalid, "%s", firstFailure(p))
	}

	if refusal != nil {
		hosts.WriteString("muster apply would be refused: " + output.OneLine(refusal.Error()) + "\n")
	}

	if p != nil {
		writePlanHosts(&hosts, p)
	}

	if len(c.all) > 0 || refusal != nil {
		b.WriteString("\n### Hosts\n")
		writeBlock(b, hosts.String())
	}

	// Print the ID even if nothing differs, so that a merge does not apply differences that arise later.
	if p != nil && refusal == nil {
		writePlanID(b, p)
	}

	return refusal
}

// writeBlock writes text as a Markdown code block, with a fence that does not occur in the text. It truncates the text
// so that two blocks fit in a GitHub comment.
func writeBlock(b *strings.Builder, text string) {
	const most = 30_000
	if len(text) > most {
		text = text[:strings.LastIndexByte(text[:most], '\n')+1] + "... the rest is omitted: see muster apply --dry-run\n"
	}

	fence := "```"
	for strings.Contains(text, fence) {
		fence += "`"
	}

	fmt.Fprintf(b, "\n%stext\n%s%s\n", fence, text, fence)
}
