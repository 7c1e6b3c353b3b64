package cli

import (
	_ "embed"
	"slices"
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
		"HOST": "web1", "HOSTGROUP": "frontends", "ID": "4F1A", "JOB": "nightly", "KEY": "port", "NAME": "anna",
		"NEW-NAME": "another", "NUMBER": "7", "ORCHESTRATION": "roll",
		"ORGANIZATION": "acme", "PACKAGE": "nginx", "PARAMETER": "Port", "PATH": "./site.ftl", "PIPELINE": "release",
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
		words = append(words, sampleOf(word))
	}

	if (cmd.Name() == "create" || cmd.Name() == "update") && cmd.Flags().Lookup("file") != nil {
		words = append(words, "-f "+cmd.Parent().Name()+".yaml")
	}

	if cmd.Flags().Lookup("wait") != nil {
		words = append(words, "--wait")
	}

	var needed []string
	cmd.VisitParents(func(parent *cobra.Command) { // InheritedFlags would copy all flags for each command
		parent.PersistentFlags().VisitAll(func(f *pflag.Flag) {
			if f.Annotations[flagNeeded] != nil && cmd.Flag(f.Name) == f {
				needed = append(needed, "--"+f.Name+" "+sampleOf(strings.ToUpper(f.Name)))
			}
		})
	})

	slices.Sort(needed)
	words = append(words, needed...)
	cmd.Example = "  " + strings.Join(words, " ")
}
