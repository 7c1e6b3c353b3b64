package cli

import (
	_ "embed"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// examples are example commands, for commands that need more than their arguments.
//
//go:embed examples.txt
var examples string

// sampleOf returns an example value for an argument.
func sampleOf(word string) string {
	samples := map[string]string{
		"APPLICATION": "web", "CHANNEL": "ops", "DIR": "./acme", "DISTRIBUTION": "debian", "ENVIRONMENT": "Prod",
		"FILE": "site", "FLAVOR": "debian", "GROUP": "users", "HANDLER": "moved",
		"HOST":    "web1",
		"CONTEXT": "production", "ROLE": "web", "RUN": "3f9a1c07b2e4", "ID": "4F1A", "JOB": "nightly", "KEY": "port",
		"NAME":   "anna",
		"NUMBER": "7", "ORCHESTRATION": "roll",
		"ORGANIZATION": "acme", "PACKAGE": "nginx", "PATH": "./site.ftl", "PIPELINE": "release",
		"PLATFORM": "cloud", "SERVICE": "nginx", "USER": "anna", "WEBHOOK": "chat",
	}

	if sample, ok := samples[word]; ok {
		return sample
	}

	return "my-" + strings.ToLower(word)
}

// addExamples adds examples to the commands. The default example comes from the usage line.
func addExamples(root *cobra.Command) {
	for line := range strings.Lines(examples) {
		if cmd, _, err := root.Find(strings.Fields(line)[1:]); err == nil && cmd.Example == "" {
			cmd.Example = "  " + strings.TrimSpace(line)
		}
	}

	addUsageExamples(root)
}

// addUsageExamples generates an example for each runnable subcommand of cmd that has none, from its usage line and its
// required flags.
func addUsageExamples(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		addUsageExamples(sub)
	}

	isLeaf := cmd.Runnable() && !cmd.HasSubCommands() && cmd.HasParent()
	if cmd.Example != "" || !isLeaf || cmd.Name() == "help" {
		return
	}

	words := []string{cmd.CommandPath()}
	for _, word := range argumentsOf(cmd.Use) {
		words = append(words, sampleOf(strings.TrimSuffix(word, "...")))
	}

	if (cmd.Name() == "create" || cmd.Name() == "edit") && cmd.Flags().Lookup("file") != nil {
		words = append(words, "-f "+cmd.Parent().Name()+".yaml")
	}

	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if f.Annotations[flagNeeded] != nil {
			words = append(words, "--"+f.Name+" "+sampleOf(strings.ToUpper(f.Name)))
		}
	})

	cmd.Example = "  " + strings.Join(words, " ")
}
