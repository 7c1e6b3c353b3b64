package main

import (
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli"
)

// Every command has examples, and each line in them must have flags and arguments that the command accepts.
func TestExamplesAreValid(t *testing.T) {
	root := rootCommand(func(string) string { return "" })
	var walk func(cmd *cobra.Command)
	n := 0
	walk = func(cmd *cobra.Command) {
		for _, sub := range cmd.Commands() {
			walk(sub)
		}

		if cmd.HasSubCommands() || !cmd.Runnable() || cmd.Name() == "help" {
			return
		}

		n++
		if cmd.Example == "" {
			t.Errorf("%s has no example", cmd.CommandPath())
		}

		for line := range strings.Lines(cmd.Example) {
			for _, end := range []string{"#", " > ", " < ", " | ", " || ", " && ", " 3< ", "..."} {
				line, _, _ = strings.Cut(line, end)
			}

			if strings.HasPrefix(strings.TrimSpace(line), "muster ") {
				checkLine(t, root, cmd.CommandPath(), strings.TrimSpace(line))
			}
		}
	}

	walk(root)
	if n < 200 {
		t.Errorf("only %d commands were checked", n)
	}
}

// checkLine reports a command line that place shows if its flags or arguments are not accepted.
func checkLine(t *testing.T, root *cobra.Command, place, line string) {
	t.Helper()
	if _, err := parse(root, words(line)[1:]); err != nil {
		t.Errorf("%s shows %q: %v", place, line, err)
	}
}

// parse returns the command that some arguments would run, or their usage error. It runs nothing.
func parse(root *cobra.Command, args []string) (*cobra.Command, error) {
	args, err := cli.Normalize(root, args)
	if err != nil {
		return nil, err
	}

	cmd, rest, err := root.Find(args)
	if err != nil {
		return nil, err
	}

	cmd.InitDefaultHelpFlag()
	cmd.Flags().VisitAll(func(f *pflag.Flag) { f.Changed = false })
	if err := cmd.ParseFlags(rest); err != nil {
		return nil, cmd.FlagErrorFunc()(cmd, err)
	}

	if cmd.Flags().Changed("help") {
		return cmd, nil
	}

	// Without any arguments, the flag set keeps the arguments of the previous line.
	if len(rest) == 0 {
		return cmd, cmd.ValidateArgs(nil)
	}

	return cmd, cmd.ValidateArgs(cmd.Flags().Args())
}

// words splits a line as a shell does, without expansions.
func words(line string) []string {
	quoted := regexp.MustCompile(`'([^']*)'|"([^"]*)"`)
	out := regexp.MustCompile(`(?:'[^']*'|"[^"]*"|[^\s'"])+`).FindAllString(line, -1)
	for i := range out {
		out[i] = quoted.ReplaceAllString(out[i], "$1$2")
	}

	return out
}
