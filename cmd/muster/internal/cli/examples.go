package cli

import (
	_ "embed"
	"strings"

	"github.com/spf13/cobra"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/suggest"
)

// examples has one command line in each line. They are for the commands whose declaration has no example, such as the
// ones that a noun provides.
//
//go:embed examples.txt
var examples string

// addExamples adds each line of examples.txt to the help of the command that it runs.
func addExamples(root *cobra.Command) {
	for line := range strings.Lines(examples) {
		if cmd, _ := suggest.FindCommand(root, strings.Fields(line)[1:]); !cmd.HasSubCommands() {
			cmd.Example = strings.TrimPrefix(cmd.Example+"\n  "+strings.TrimSpace(line), "\n")
		}
	}

	addPlainExamples(root)
}

// addPlainExamples makes each command below cmd its own example, if it has no other example and takes no arguments.
func addPlainExamples(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		addPlainExamples(sub)
	}

	isPlain := cmd.Runnable() && !cmd.HasSubCommands() && cmd.Use == cmd.Name()
	if isPlain && cmd.Example == "" {
		cmd.Example = "  " + cmd.CommandPath()
	}
}
