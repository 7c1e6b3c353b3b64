package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/suggest"
)

// allCommands returns muster and all commands below it.
func allCommands() []*cobra.Command {
	root := rootCommand(func(string) string { return "" })
	root.InitDefaultCompletionCmd()
	all := []*cobra.Command{root}
	for i := 0; i < len(all); i++ {
		all = append(all, all[i].Commands()...)
	}

	return all
}

func TestSummariesBeginWithCapitalAndHaveNoPeriod(t *testing.T) {
	t.Parallel()
	for _, cmd := range allCommands() {
		if !regexp.MustCompile(`^[A-Z].*[^.]$`).MatchString(cmd.Short) {
			t.Errorf("%s: %q", cmd.CommandPath(), cmd.Short)
		}
	}
}

// readLines returns the lines of a file in testdata, without comments and empty lines.
func readLines(t *testing.T, name string) (lines []string) {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("testdata", name))
	if err != nil {
		t.Fatal(err)
	}

	for line := range strings.Lines(string(text)) {
		if line = strings.TrimSpace(line); line != "" && line[0] != '#' {
			lines = append(lines, line)
		}
	}

	return lines
}

// isListed reports whether the help shows a command.
func isListed(cmd *cobra.Command) bool {
	return !cmd.HasParent() || (cmd.IsAvailableCommand() && isListed(cmd.Parent()))
}

func TestCommandTreeMatchesItsList(t *testing.T) {
	t.Parallel()
	want := readLines(t, "commands.txt")
	var have []string
	for _, cmd := range allCommands()[1:] {
		if path := strings.TrimPrefix(cmd.CommandPath(), "muster "); isListed(cmd) && cmd.Parent().Name() != "completion" {
			have = append(have, path)
			if !slices.Contains(want, path) {
				t.Errorf("muster %s is new: add it to testdata/commands.txt, unless a flag of another command would do", path)
			}
		}
	}

	for _, path := range want {
		if !slices.Contains(have, path) {
			t.Errorf("muster %s is gone: remove it from testdata/commands.txt, and add it to synonyms.txt", path)
		}
	}
}

func TestHelpListsEveryTopLevelCommand(t *testing.T) {
	t.Parallel()
	out, _, _ := muster(t, "--help")
	if again, _, _ := muster(t, "help"); again != out {
		t.Errorf("muster help differs:\n%s", again)
	}

	for _, cmd := range allCommands()[0].Commands() {
		if strings.Contains(out, "\n  "+cmd.Name()+"  ") != cmd.IsAvailableCommand() {
			t.Errorf("the help is wrong about %s", cmd.Name())
		}
	}
}

// The rule is described in muster help naming-hosts.
func TestCommandsNameHostsByOneRule(t *testing.T) {
	t.Parallel()
	for _, cmd := range allCommands() {
		host := cmd.LocalFlags().Lookup("host")
		hasArgument := regexp.MustCompile(` \[?HOST\b`).MatchString(cmd.Use)
		selector := cmd.LocalFlags().Lookup("selector")
		switch path := cmd.CommandPath(); {
		case hasArgument && host != nil && !host.Hidden:
			t.Errorf("%s has both HOST and --host", path)
		case hasArgument && cmd.Flag("env") == nil:
			t.Errorf("%s lacks --env", path)
		case strings.Contains(cmd.Use, "HOST...") && selector == nil:
			t.Errorf("%s takes several hosts, but no selector", path)
		case selector != nil && selector.Shorthand != "l":
			t.Errorf("%s: --selector lacks -l", path)
		}
	}
}

func TestOnlyCommandsThatChangeSomethingHaveRolloutFlags(t *testing.T) {
	t.Parallel()
	for _, cmd := range allCommands() {
		if !slices.Contains([]string{"list", "show", "plan", "status", "whoami", "search"}, cmd.Name()) {
			continue
		}

		for _, flag := range []string{"dry-run", "plan", "emergency", "batch", "detach"} {
			if cmd.Flag(flag) != nil {
				t.Errorf("%s has --%s", cmd.CommandPath(), flag)
			}
		}
	}

	out, _, _ := muster(t, "setting", "set", "--help")
	_, flags, _ := strings.Cut(out, "\nFlags:")
	own, rest, _ := strings.Cut(flags, "Rollout flags:")
	if !strings.Contains(rest, "--canary") || strings.Contains(own, "--canary") || !strings.Contains(own, "--role") {
		t.Errorf("the rollout flags have no section of their own:\n%s", out)
	}
}

// resolve returns the path of the command that a line would run, or else its error message.
func resolve(line string) string {
	cmd, err := parse(rootCommand(func(string) string { return "" }, words(line)...), words(line))
	if err != nil {
		return err.Error()
	}

	return cmd.CommandPath()
}

// In guesses.txt, "LINE = COMMAND" says that LINE runs COMMAND. "LINE -> TEXT" says that LINE is refused, and that TEXT
// is the whole advice.
func TestGuessesWorkOrSuggestTheRightCommand(t *testing.T) {
	t.Parallel()
	for _, entry := range readLines(t, "guesses.txt") {
		if line, want, works := strings.Cut(entry, " = "); works {
			if got := resolve(line); got != "muster "+want {
				t.Errorf("muster %s: %s; want it to run muster %s", line, got, want)
			}

			continue
		}

		line, want, _ := strings.Cut(entry, " -> ")
		got := resolve(line)
		if _, advice, _ := strings.Cut(got, ": "); strings.TrimPrefix(strings.TrimSuffix(advice, "?"), "did you mean ") != want {
			t.Errorf("muster %s: %s; want the advice %s", line, got, want)
		}

		// The suggested commands must work as they are printed.
		if suggested, ok := strings.CutPrefix(want, "muster "); ok && strings.HasSuffix(got, "?") {
			for suggestion := range strings.SplitSeq(suggested, " or muster ") {
				if got := resolve(suggestion); !regexp.MustCompile(`^muster[a-z -]*$`).MatchString(got) {
					t.Errorf("muster %s suggests muster %s: %s", line, suggestion, got)
				}
			}
		}
	}
}

func TestSuggestionIsNeverRun(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"vrsion", "cordon web1", "host role list", "version --quite"} {
		if out, errs, code := muster(t, strings.Fields(line)...); code != exitUsage || out != "" ||
			!strings.Contains(errs, "did you mean") {
			t.Errorf("muster %s: status %d, %q", line, code, out+errs)
		}
	}
}

func TestNoSynonymHidesACommand(t *testing.T) {
	t.Parallel()
	all := allCommands()
	for _, cmd := range all[1:] {
		path := strings.Fields(cmd.CommandPath())[1:]
		if got, err := suggest.Normalize(all[0], append(path, "--help")); err != nil || !slices.Equal(got[:len(path)], path) {
			t.Errorf("%s becomes %q: %v", cmd.CommandPath(), got, err)
		}
	}
}

func TestEverySynonymLeadsToValidCommands(t *testing.T) {
	t.Parallel()
	root := rootCommand(func(string) string { return "" })
	for _, entry := range readLines(t, "../internal/cli/suggest/synonyms.txt") {
		_, replacements, _ := strings.Cut(strings.Replace(entry, " = ", " -> ", 1), " -> ")
		for replacement := range strings.SplitSeq(replacements, " or ") {
			// Without its arguments, a command is suggested with its usage.
			args := words(replacement)
			if _, rest, _ := root.Find(args); len(rest) == 0 || args[0] == "help" {
				continue
			}

			if got := resolve(replacement); !strings.HasPrefix(got, "muster") || strings.Contains(got, ":") {
				t.Errorf("%s: %s", entry, got)
			}
		}
	}
}
