package cli

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
)

// helpWidth is the column at which the help of flags is wrapped.
const helpWidth = 120

// setHelp installs the help of all commands. order has the names of the top-level commands in the order of the help.
func setHelp(root *cobra.Command, order []string) {
	root.SetUsageFunc(func(cmd *cobra.Command) error {
		_, err := io.WriteString(cmd.OutOrStderr(), usage(cmd))
		return err
	})

	standard := root.HelpFunc()
	root.SetHelpFunc(func(cmd *cobra.Command, args []string) {
		if cmd == root {
			_, _ = io.WriteString(cmd.OutOrStdout(), overview(root, order)) // an error cannot be reported
		} else {
			standard(cmd, args)
		}
	})
}

// overview returns the help of "muster" itself, with one line for each top-level command.
func overview(root *cobra.Command, order []string) string {
	position := func(cmd *cobra.Command) int {
		if i := slices.Index(order, cmd.Name()); i >= 0 {
			return i
		}

		return len(order)
	}

	commands := slices.Clone(root.Commands())
	slices.SortStableFunc(commands, func(a, b *cobra.Command) int { return position(a) - position(b) })

	var b strings.Builder
	b.WriteString("Muster keeps hosts in their desired state. New to Muster? Run muster help getting-started.\n")
	for _, group := range root.Groups() {
		writeCommands(&b, group.Title, slices.DeleteFunc(slices.Clone(commands), func(cmd *cobra.Command) bool {
			return cmd.GroupID != group.ID
		}))
	}

	var topics []string
	for _, cmd := range commands {
		if cmd.IsAdditionalHelpTopicCommand() {
			topics = append(topics, cmd.Name())
		}
	}

	writeFlags(&b, globalSection, globalFlags())
	fmt.Fprintf(&b, "\nHelp topics: %s\n", strings.Join(topics, ", "))
	b.WriteString("For details and examples, run muster help COMMAND|TOPIC. To try it out, run muster dev.\n")
	return b.String()
}

// usage returns the part of a command's help that follows its description.
func usage(cmd *cobra.Command) string {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlagSet(cmd.LocalFlags())
	flags.AddFlagSet(cmd.InheritedFlags())

	var b strings.Builder
	if cmd.HasSubCommands() {
		fmt.Fprintf(&b, "Usage:\n  %s COMMAND\n", cmd.CommandPath())
		writeCommands(&b, "Commands:", cmd.Commands())
	} else {
		fmt.Fprintf(&b, "Usage:\n  %s\n", cmd.UseLine())
	}

	if cmd.Example != "" {
		fmt.Fprintf(&b, "\nExamples:\n%s\n", cmd.Example)
	}

	for _, heading := range []string{ownSection, rolloutSection, globalSection} {
		writeFlags(&b, heading, flags)
	}

	return b.String()
}

// writeCommands lists the commands that are not hidden below a heading.
func writeCommands(b *strings.Builder, heading string, commands []*cobra.Command) {
	commands = slices.DeleteFunc(slices.Clone(commands),
		func(cmd *cobra.Command) bool { return !cmd.IsAvailableCommand() })
	width := len("distribution")
	for _, cmd := range commands {
		width = max(width, len(cmd.Name()))
	}

	fmt.Fprintf(b, "\n%s\n", heading)
	for _, cmd := range commands {
		fmt.Fprintf(b, "  %-*s  %s\n", width, cmd.Name(), cmd.Short)
	}
}

// writeFlags lists the flags that belong below a heading, if there are any.
func writeFlags(b *strings.Builder, heading string, all *pflag.FlagSet) {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	all.VisitAll(func(f *pflag.Flag) {
		if f.Name != "help" && cmp.Or(strings.Join(f.Annotations[syntax.FlagSection], ""), ownSection) == heading {
			flags.AddFlag(f)
		}
	})

	if flags.HasAvailableFlags() {
		fmt.Fprintf(b, "\n%s:\n%s", heading, flags.FlagUsagesWrapped(helpWidth))
	}
}
