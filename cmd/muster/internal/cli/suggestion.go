package cli

import (
	_ "embed"
	"errors"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/internal/typo"
)

// synonyms lists commands that Muster doesn't have under that name, with their replacements.
//
//go:embed synonyms.txt
var synonyms string

// synonym is a line of synonyms.txt.
type synonym struct {
	words       []string
	replacement string
	isExact     bool // the replacement runs, instead of being suggested
}

func allSynonyms() (all []synonym) {
	for line := range strings.Lines(synonyms) {
		words, replacement, isExact := strings.Cut(line, " = ")
		if !isExact {
			words, replacement, _ = strings.Cut(line, " -> ")
		}

		if replacement != "" && !strings.HasPrefix(line, "#") {
			all = append(all, synonym{strings.Fields(words), strings.TrimSpace(replacement), isExact})
		}
	}

	return all
}

// findSynonym returns the synonym that matches the most words at the start of a command, and the remaining words.
func findSynonym(root *cobra.Command, words []string) (best synonym, rest []string, found bool) {
	if len(words) == 0 {
		return best, nil, false
	}

	words = slices.Clone(words)
	if cmd := subcommand(root, words[0]); cmd != nil {
		words[0] = cmd.Name()
	}

	for _, entry := range allSynonyms() {
		n := len(entry.words)
		if n > len(best.words) && n <= len(words) && slices.Equal(entry.words, words[:n]) {
			best = entry
		}
	}

	return best, words[len(best.words):], best.words != nil
}

// completeSuggestion returns a complete command line that starts with replacement. If that is a group of commands, the
// next words that the user typed choose among them.
func completeSuggestion(root *cobra.Command, replacement string, next []string) string {
	cmd := root
	for word := range strings.FieldsSeq(replacement) {
		if cmd = subcommand(cmd, word); cmd == nil {
			return "muster " + replacement // it has its arguments already
		}
	}

	return suggestionFor(cmd, next)
}

// suggestionFor returns the usage of cmd, or of the subcommand that the next words name.
func suggestionFor(cmd *cobra.Command, next []string) string {
	for cmd.HasSubCommands() {
		next = append(next, "list")
		sub := subcommand(cmd, next[0])
		if sub == nil {
			return cmd.CommandPath() + " --help"
		}

		cmd = sub
		next = next[1:]
	}

	if strings.Contains(cmd.Use, " -- PROGRAM") {
		return cmd.CommandPath() + " HOST -- PROGRAM"
	}

	required, _, _ := strings.Cut(cmd.Use, " [")
	return cmd.Parent().CommandPath() + " " + strings.NewReplacer("[=VALUE]", "=VALUE", "...", "").Replace(required)
}

// unknownCommand returns the error for a command that doesn't exist, with at least one suggestion.
func unknownCommand(words []string, suggestions ...string) error {
	return usagef("unknown command %q: did you mean %s?", strings.Join(words, " "), strings.Join(suggestions, " or "))
}

// maxSuggestions is how many commands are suggested for an unknown one.
const maxSuggestions = 3

// refuseUnknownCommand is the argument check of a command that only groups subcommands, where any argument is an
// unknown subcommand. The error suggests commands with that name elsewhere in the tree, or else one with a similar
// name.
func refuseUnknownCommand(group *cobra.Command, args []string) error {
	if len(args) == 0 {
		return nil
	}

	found := commandsNamed(group, args[0])
	if len(found) == 0 {
		found = similarCommands(group, args[0])
	}

	words := append(strings.Fields(group.CommandPath())[1:], args[0])
	if len(found) == 0 || len(found) > maxSuggestions {
		return usagef("unknown command %q: see %s --help", strings.Join(words, " "), group.CommandPath())
	}

	var suggestions []string
	for _, cmd := range found {
		suggestions = append(suggestions, suggestionFor(cmd, args[1:]))
	}

	return unknownCommand(words, suggestions...)
}

// commandsNamed returns the commands that someone may mean who types name after group. The same verb in another group
// usually acts on something else, so that counts only among the groups whose commands act on hosts.
func commandsNamed(group *cobra.Command, name string) []*cobra.Command {
	found := descendantsNamed(group, name)
	aboutHosts := []string{"host", "machine", "agent"}
	if len(found) > 0 || !slices.Contains(aboutHosts, group.Name()) {
		return found
	}

	return slices.DeleteFunc(descendantsNamed(group.Root(), name), func(cmd *cobra.Command) bool {
		isTopLevel := cmd.Parent() == cmd.Root()
		return hostPosition(cmd.Use) < 0 || (!isTopLevel && !slices.Contains(aboutHosts, cmd.Parent().Name()))
	})
}

// descendantsNamed returns the visible commands below parent that have a name.
func descendantsNamed(parent *cobra.Command, name string) (found []*cobra.Command) {
	for _, cmd := range parent.Commands() {
		if !cmd.IsAvailableCommand() {
			continue
		}

		if cmd.Name() == name {
			found = append(found, cmd)
		}

		found = append(found, descendantsNamed(cmd, name)...)
	}

	return found
}

// similarCommands returns the subcommands whose names differ from name by a typing error.
func similarCommands(group *cobra.Command, name string) (found []*cobra.Command) {
	for _, cmd := range group.Commands() {
		if cmd.IsAvailableCommand() && slices.ContainsFunc(append([]string{cmd.Name()}, cmd.Aliases...), isTypoOf(name)) {
			found = append(found, cmd)
		}
	}

	return found
}

// isTypoOf returns a function that reports whether typed is probably a misspelling of a name. A word that starts with
// another letter or has a prefix such as "un" is more likely to mean something else.
func isTypoOf(typed string) func(name string) bool {
	return func(name string) bool {
		return strings.EqualFold(typed, name) || (typed != "" && typed[0] == name[0] && typo.Likely(typed, name))
	}
}

// flagAdvice says what to do instead of passing a flag that a command doesn't have.
type flagAdvice struct {
	typed  string // the flags to which it applies
	needs  string // a flag that the command must have, or the path of the command, or "" for all commands
	advice string
}

// allFlagAdvice returns the advice for former flags and for the flags of other tools. The first match counts.
func allFlagAdvice() []flagAdvice {
	return []flagAdvice{
		{"-O", "--org", "did you mean --org?"},
		{"-E -e -n --namespace", "--env", "did you mean --env?"},
		{"-E --env --environment", "muster context set", "a context has no environment: pass --env to each command"},
		{"-E --env --environment", "muster env gates", "did you mean muster env gates ENVIRONMENT?"},
		{"--limit", "--max-runtime", "did you mean --selector for the hosts, or --max-runtime for the time?"},
		{"--target", "--only", "did you mean --only?"},
		{"-q --query --limit --target --field-selector", "--selector", "did you mean --selector?"},
		{"--all", "muster host list", "omit it, because this lists all hosts"},
		{"--all", "muster rollout list", "omit it, because this also lists what has ended"},
		{"--all", "--selector", "did you mean --selector '*'?"},
		{"-A --all-namespaces --no-environment", "",
			"omit it, because a command covers the organization unless you pass --env"},
		{"--wait", "--detach", "omit it, because the command waits unless you pass --detach"},
		{"--wait", "--wait-offline", "did you mean --wait-offline?"},
		{"--wait", "--follow", "did you mean --follow?"},
		{"--no-wait --async --background", "--detach", "did you mean --detach?"},
		{"--api", "--server", "did you mean --server, without /api?"},
		{"--appkey-file --api-key", "--server", "set MUSTER_API_KEY or MUSTER_API_KEY_FILE instead"},
		{"--secret --generate --length", "muster setting set", "did you mean muster secret set KEY?"},
		{"--hostgroup", "--role", "did you mean --role? For ComodIT's host groups, use muster api"},
		{"--install", "--app", "did you mean --app?"},
		{"--move-to", "muster host edit", "did you mean muster host move HOST ENVIRONMENT?"},
		{"--label", "muster host edit", "did you mean muster host label HOST KEY=VALUE?"},
		{"--pending", "muster host list", "did you mean muster agent list?"},
		{"--show-labels", "muster host list", "did you mean -o wide?"},
		{"--site", "muster export", "omit it, because muster export always writes a site"},
		{"--force --only --with-secrets", "muster export", "did you mean muster comodit export DIR?"},
		{"--schema", "--json-schema", "did you mean --json-schema?"},
		{"--host", "muster run", "did you mean muster run HOST -- PROGRAM?"},
		{"-m -a --module-name --args", "muster run", "did you mean muster run HOST -- PROGRAM?"},
		{"--list --graph", "muster inventory", "did you mean muster host list?"},
		{"--forks --serial --parallelism --max-unavailable", "--batch", "did you mean --batch?"},
		{"--check --diff", "--dry-run", "did you mean --dry-run?"},
		{"--dry-run --check --diff", "muster plan", "omit it, because muster plan changes nothing"},
		{"-e --extra-vars --var --set", "muster apply",
			"put the value into muster.yaml, or run muster setting set KEY=VALUE"},
		{"--action --arg --command --run", "--step", "did you mean --step, as in --step reboot or --step 'run: uptime'?"},
		{"--timezone --tz --every --monthly --weekly --daily", "--schedule",
			"did you mean --schedule, as in --schedule 'monthly 03:00 Europe/Berlin'?"},
		{"--schedule --cron --every", "muster patch",
			"did you mean muster workflow create NAME -l SELECTOR --patch --schedule WHEN?"},
		{"--schedule --cron --every", "muster reboot",
			"did you mean muster workflow create NAME -l SELECTOR --step reboot --schedule WHEN?"},
		{"--date", "--schedule", "did you mean --at?"},
		{"--enabled --disabled", "--schedule", "did you mean --paused?"},
		{"--json", "--output", "did you mean -o json?"},
		{"--format", "--output", "did you mean --output?"},
	}
}

// flagError returns the error for a wrong flag, with advice if there is any. If the command is unknown too, that is the
// cause, and is reported instead.
func flagError(cmd *cobra.Command, err error) error {
	if args := cmd.Flags().Args(); cmd.HasSubCommands() && len(args) > 0 {
		return refuseUnknownCommand(cmd, args)
	}

	if missing, ok := errors.AsType[*pflag.ValueRequiredError](err); ok && missing.GetFlag().Name == "check" {
		return usagef("--check needs the command of a health check: to preview a change, pass --dry-run")
	}

	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return usageError(err)
	}

	typed := "--" + unknown.GetSpecifiedName()
	if letters := unknown.GetSpecifiedShortnames(); letters != "" {
		typed = "-" + letters
	}

	return usagef("unknown flag %s: %s", typed, adviceFor(cmd, typed))
}

// adviceFor says what to do about an unknown flag.
func adviceFor(cmd *cobra.Command, typed string) string {
	for _, a := range allFlagAdvice() {
		applies := a.needs == "" || a.needs == cmd.CommandPath() || lookUpFlag(cmd.Flags(), a.needs) != nil
		if applies && slices.Contains(strings.Fields(a.typed), typed) {
			return a.advice
		}
	}

	var similar []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && isTypoOf(strings.TrimLeft(typed, "-"))(f.Name) {
			similar = append(similar, "--"+f.Name)
		}
	})

	if len(similar) == 1 {
		return "did you mean " + similar[0] + "?"
	}

	return "see " + cmd.CommandPath() + " --help"
}
