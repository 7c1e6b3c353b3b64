package cli

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// maxSuggestions is how many commands are suggested for an unknown one.
const maxSuggestions = 3

// refuseUnknownCommand is the argument check of a command that only groups subcommands, where any argument is an
// unknown subcommand. The error suggests commands with that name elsewhere in the tree, or else ones with a similar
// name.
func refuseUnknownCommand(cmd *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}

	found := commandsNamed(cmd, args)
	if len(found) == 0 {
		found = commandsNamed(cmd.Root(), args)
	}

	if len(found) == 0 {
		cmd.SuggestionsMinimumDistance = 2
		for _, name := range cmd.SuggestionsFor(args[0]) {
			found = append(found, cmd.CommandPath()+" "+name)
		}
	}

	hint := "see " + cmd.CommandPath() + " --help"
	if len(found) > 0 && len(found) <= maxSuggestions {
		hint = "did you mean " + strings.Join(found, " or ") + "?"
	}

	if cmd.HasParent() {
		return usagef("unknown command %q for %q: %s", args[0], cmd.CommandPath(), hint)
	}

	return usagef("unknown command %q: %s", args[0], hint)
}

// commandsNamed returns the paths of the commands below parent that are called args[0]. If some have the subcommand
// args[1], it returns only those subcommands.
func commandsNamed(parent *cobra.Command, args []string) []string {
	var named, closer []string
	for queue := slices.Clone(parent.Commands()); len(queue) > 0; queue = queue[1:] {
		cmd := queue[0]
		queue = append(queue, cmd.Commands()...)
		if cmd.Name() != args[0] || !cmd.IsAvailableCommand() {
			continue
		}

		named = append(named, cmd.CommandPath())
		if sub, _, err := cmd.Find(args[1:]); err == nil && sub != cmd {
			closer = append(closer, sub.CommandPath())
		}
	}

	if len(closer) > 0 {
		return closer
	}

	return named
}

// flagError returns the error for a wrong flag. If the command is unknown too, that is the cause, and is reported
// instead.
func flagError(cmd *cobra.Command, err error) error {
	if args := cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 {
		return refuseUnknownCommand(cmd, args)
	}

	return usageError(err)
}
