package cli

import (
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/fsm/model"
)

// pathArguments returns the arguments that are path parameters.
func (c command) pathArguments(args []string) []string {
	count := len(args)
	if strings.Contains(c.use, "...") {
		count = min(count, len(syntax.Arguments(c.use)))
	}

	return args[:max(count-c.extra, 0)]
}

// takesHost reports whether the command acts on the hosts in its arguments. "muster run" reads its hosts itself,
// because a program follows them.
func (c command) takesHost() bool {
	return syntax.HostPosition(c.use) >= 0 && !strings.Contains(c.use, " -- ")
}

// withHostFlag returns args with the value of --host in the place of HOST. That flag is a hidden alias of the argument.
func (c command) withHostFlag(cmd *cobra.Command, args []string) []string {
	if !c.takesHost() || !cmd.Flags().Changed("host") {
		return args
	}

	position := min(syntax.HostPosition(c.use), len(args))
	return slices.Insert(slices.Clone(args), position, cmd.Flags().Lookup("host").Value.String())
}

// checkUsage returns a usage error unless the flags and the number of arguments fit the command.
func (c command) checkUsage(cmd *cobra.Command, args []string) error {
	if err := c.checkVariantFlags(cmd); err != nil {
		return err
	}

	args = c.withHostFlag(cmd, args)
	if !c.takesHost() || !cmd.Flags().Changed("selector") {
		return checkArgumentCount(cmd, c.use, args)
	}

	// The selector replaces HOST.
	use := hostWord.ReplaceAllString(c.use, "")
	if len(args) > len(syntax.Arguments(use)) && !strings.Contains(use, "...") {
		return usagef("specify HOST or --selector, not both: see %s --help", cmd.CommandPath())
	}

	return checkArgumentCount(cmd, use, args)
}

// hostWord matches HOST in a usage line.
var hostWord = regexp.MustCompile(` \[?HOST\b(\.\.\.)?\]?`)

// checkArgumentCount returns a usage error if there are fewer or more arguments than a usage line allows.
func checkArgumentCount(cmd *cobra.Command, use string, args []string) error {
	words := syntax.Arguments(use)
	required, _, _ := strings.Cut(strings.ReplaceAll(use, "[=", "="), "[")
	path := cmd.CommandPath()
	advice := "see " + path + " --help"
	switch {
	case len(args) < len(syntax.Arguments(required)):
		if syntax.HostPosition(required) >= 0 && syntax.HasVisibleFlag(cmd, "selector") {
			advice = "to select hosts in place of HOST, pass -l SELECTOR; " + advice
		}

		return usagef("%s needs %s: %s", path, strings.Join(syntax.Arguments(required), " "), advice)
	case len(args) > len(words) && !strings.Contains(use, "..."):
		advice = "the usage is " + cmd.Parent().CommandPath() + " " + use
		switch {
		case path == "muster token create": // in most tools, this creates a named API token
			advice = "this command enrolls hosts; for the token of a program, run muster api-key create NAME"
		case path == "muster promote": // each environment already knows which one it is promoted from
			advice = "name only the target environment, as in muster promote " + model.ShellWord(args[len(args)-1])
		case syntax.HasVisibleFlag(cmd, "host"):
			advice += "; to name a host, pass --host"
		default:
			advice += "; see " + path + " --help"
		}

		return usagef("%s does not take the argument %q: %s", path, args[len(words)], advice)
	}

	return nil
}

// checkVariantFlags returns a usage error for a flag that only another variant of the command takes.
func (c command) checkVariantFlags(cmd *cobra.Command) (err error) {
	own := c.ownFlags()
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		owners := f.Annotations[flagOwners]
		switch {
		case err != nil || !f.Changed || owners == nil || own.Lookup(f.Name) != nil:
		case f.Annotations[flagOfVariant] != nil && f.Value.String() == "false":
		case c.when != "":
			err = usagef("--%s cannot be combined with --%s: see %s --help", f.Name, c.when, cmd.CommandPath())
		default:
			err = usagef("--%s requires --%s: see %s --help", f.Name, strings.Join(owners, " or --"), cmd.CommandPath())
		}
	})

	return err
}
