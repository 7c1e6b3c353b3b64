package main

import (
	"regexp"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/suggest"
	"github.com/muster-hq/muster/test/pages"
)

func TestEveryCommandHasAnExample(t *testing.T) {
	t.Parallel()
	all := allCommands()
	checked := 0
	for _, cmd := range all {
		isCobras := cmd.Name() == "help" || strings.HasPrefix(cmd.CommandPath(), "muster completion")
		if cmd.HasSubCommands() || !isListed(cmd) || isCobras {
			continue
		}

		checked++
		runsIt := func(line string) bool {
			found, _ := parse(all[0], words(line)[1:])
			return found == cmd
		}
		if !slices.ContainsFunc(pages.CommandLines(cmd.Example), runsIt) {
			t.Errorf("no example of %s runs it: declare one, or add it to examples.txt", cmd.CommandPath())
		}
	}

	if checked < 200 {
		t.Errorf("only %d commands were checked", checked)
	}
}

// This covers groups and topics too, and the command lines in descriptions.
func TestHelpShowsOnlyValidCommandLines(t *testing.T) {
	t.Parallel()
	all := allCommands()
	for _, cmd := range all {
		if !strings.HasPrefix(cmd.CommandPath(), "muster completion") {
			for _, line := range pages.CommandLines(cmd.Long + "\n" + cmd.Example) {
				checkLine(t, all[0], cmd.CommandPath(), line)
			}
		}
	}

	// A line for a command that doesn't exist would appear in no help.
	for _, line := range pages.CommandLines("  " + strings.Join(readLines(t, "../internal/cli/examples.txt"), "\n  ")) {
		checkLine(t, all[0], "examples.txt", line)
	}
}

func TestHelpIsWrappedAndStartsWithAVerb(t *testing.T) {
	t.Parallel()
	noVerb := regexp.MustCompile(`^(A|An|The|What|How|After|Without|With|[A-Z]{2,})\b`)
	for _, cmd := range allCommands() {
		if !isListed(cmd) || strings.HasPrefix(cmd.CommandPath(), "muster completion") {
			continue
		}

		if noVerb.MatchString(cmd.Short) {
			t.Errorf("the summary of %s does not start with a verb: %s", cmd.CommandPath(), cmd.Short)
		}

		for line := range strings.SplitSeq(cmd.Long+"\n"+cmd.UsageString(), "\n") {
			if utf8.RuneCountInString(line) > 120 && !strings.HasPrefix(line, "  muster ") {
				t.Errorf("the help of %s is wider than 120 columns: %s", cmd.CommandPath(), line)
			}
		}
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
	args, err := suggest.Normalize(root, args)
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
