package cli

import (
	"cmp"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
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

The plan first lists the applications that would be uninstalled and the secrets that would be
deleted. It then marks objects that would be created with +, changed with ~, and deleted with -. It
ignores what the site neither declares nor owns, and never shows secrets. It fails if muster apply
would be refused.

With --detailed-exitcode, the exit status is also 2 while one of the site's rollouts is unfinished
or failing on a host, and while a manual setting overrides the site's value.

With --no-secrets, the plan reads no !sops, !vault, !env, !file or !jsonfile value, and lists the
secrets that it didn't compare. This is the default if you lack the secrets permission, but
--detailed-exitcode accepts uncompared secrets only if you pass the flag. Also pass it for a branch
that you don't trust: the plan then reads only files that Git tracks, and no files on hosts.

-o markdown prints the plan as a comment for a pull request. The last line contains the plan's ID,
which you can pass to muster apply --plan.`,
		example: "  muster plan\n" +
			"  muster plan ./site --detailed-exitcode || echo differs\n" +
			"  muster plan -o markdown > comment.md",
		aliases: []string{"diff"},
		flags: func(f *pflag.FlagSet) {
			siteFlags(f)
			f.Bool("no-secrets", false, "don't read or compare the site's secrets, so that no key is needed")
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

	c, err := newComparison(s, dir, s.secretModeOfPlan())
	if err != nil {
		return err
	}

	if err := c.requestPlan(s); err != nil {
		return err
	}

	// A reviewer's lack of permission says nothing about the site.
	if model.CodeOf(c.refusal) == model.Forbidden {
		c.plan.Untried = "There is no plan for hosts, because it needs permission to apply: " + c.refusal.Error()
		c.refusal = nil
	}

	if failure := firstFailure(c.plan); failure != "" && c.refusal == nil && !c.request.Force {
		c.refusal = model.Errorf(model.Invalid, "%s", failure)
	}

	if s.out.Format == formMarkdown {
		err = printMarkdown(s, c)
	} else {
		err = printSitePlan(s, c)
	}

	if err != nil {
		return err
	}

	switch {
	case c.refusal != nil && s.on("detailed-exitcode"):
		s.warn("muster apply would be refused: %s", output.OneLine(c.refusal.Error()))
		return errDifferences
	case c.refusal != nil:
		return fmt.Errorf("muster apply would be refused: %w", c.refusal)
	case !s.on("detailed-exitcode"):
	case len(c.local.UnreadSecrets()) > 0 && !s.on("no-secrets"):
		s.warn("you don't have permission to compare the secrets, so they count as differences: " +
			"pass --no-secrets to ignore them")
		return errDifferences
	case len(c.plan.Repairs) > 0 && len(c.plan.Site.Differences) == 0:
		return cmp.Or[error](s.checkSiteApplied(c.local.Organization, c.local.Site), errDifferences)
	case c.differs():
		return errDifferences
	default:
		return s.checkSiteApplied(c.local.Organization, c.local.Site)
	}

	return nil
}

// differs reports whether the plan counts as a difference for --detailed-exitcode.
func (c *comparison) differs() bool {
	compared := c.plan.Site
	return c.hasWork() || c.refusal != nil || compared.HasAddedSettings ||
		len(compared.LeftAlone())+len(compared.MissingSecrets) > 0
}

// printSitePlan prints the result of "muster plan" in any format but Markdown.
func printSitePlan(s *session, c *comparison) error {
	if err := s.printDifferences(c.plan, c.local.UnreadSecrets()...); err != nil {
		return err
	}

	if !s.out.IsTabular() {
		noteLeftAlone(s, c.plan)
		return nil
	}

	text := c.uncomparedText()
	switch {
	case c.differs():
	case text != "":
		text += "Nothing else differs.\n"
	default:
		s.note("The site and the server have no differences.")
	}

	text += c.hostsText()
	if c.hasWork() && c.plan.ID != "" && c.refusal == nil {
		flags := "--plan " + c.plan.ID
		if c.request.Force {
			flags = "--force " + flags
		}

		for _, host := range c.request.Destroy {
			flags = "--destroy " + model.ShellWord(host) + " " + flags
		}

		if s.on("no-repair") {
			flags = "--no-repair " + flags
		}

		text += "\nTo apply exactly this, run muster apply with " + output.OneLine(flags) + "\n"
	}

	_, err := io.WriteString(s.out.W, text)
	return err
}

// hostsText formats the part of a site's plan that concerns hosts. Unless it is empty, it starts with an empty line.
func (c *comparison) hostsText() string {
	var b strings.Builder
	switch {
	case c.hasWork() && c.plan.DryRun:
		writePlanHosts(&b, withBriefMachines(*c.plan))
		return "\n" + b.String()
	case c.hasWork() && c.plan.Untried != "":
		return "\n" + output.OneLine(c.plan.Untried) + "\n" + leftAloneText(c.plan)
	}

	return leftAloneText(c.plan)
}

// noteLeftAlone prints what a plan leaves alone to standard error, for output that doesn't include the plan's hosts.
// It also names the waived edits that the plan doesn't leave alone.
func noteLeftAlone(s *session, plan *model.Plan) {
	for line := range strings.Lines(strings.TrimSpace(overwritesText(plan) + leftAloneText(plan))) {
		s.note("%s", strings.TrimSuffix(line, "\n"))
	}
}

// formMarkdown is the output of muster plan for a pull request.
const formMarkdown = "markdown"

// printMarkdown prints the differences as a comment for a pull request. It adds the plan for the hosts. If
// applying the site would be refused, the comment says so, and the refusal is returned.
func printMarkdown(s *session, c *comparison) error {
	var b strings.Builder
	fmt.Fprintf(&b, "### Muster: objects that differ: %d\n", len(c.plan.Site.Differences))

	// The secrets come first, because a long block is truncated.
	if objects := c.uncomparedText() + differencesText(c.plan); objects != "" {
		writeBlock(&b, objects)
	}

	hosts := strings.TrimPrefix(c.hostsText(), "\n")
	if c.refusal != nil {
		hosts = "muster apply would be refused: " + output.OneLine(c.refusal.Error()) + "\n" + hosts
	}

	if hosts != "" {
		b.WriteString("\n### Hosts\n")
		writeBlock(&b, hosts)
	}

	// Print the ID even if nothing differs, so that a merge does not apply differences that arise later.
	if c.plan.DryRun && c.refusal == nil {
		writePlanID(&b, c.plan)
	}

	if _, err := io.WriteString(s.out.W, b.String()); err != nil {
		return err
	}

	return c.refusal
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
