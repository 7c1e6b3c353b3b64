package suggest

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/output"
	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/fsm/model"
)

// PluralAnnotation is the annotation of a command with a plural alias, which runs its subcommand "list".
const PluralAnnotation = "plural"

// verbAliases returns the other names of the standard verbs.
func verbAliases() map[string][]string {
	return map[string][]string{
		"list":   {"ls"},
		"show":   {"get", "describe", "info", "view"},
		"create": {"add", "new"},
		"edit":   {"update"},
		"delete": {"rm", "remove"},
		"remove": {"rm", "delete"},
	}
}

// AddVerbAliases gives the subcommands of a group the aliases of their verbs, unless those names are taken.
func AddVerbAliases(group *cobra.Command) {
	aliases := verbAliases()
	for _, cmd := range group.Commands() {
		for _, alias := range aliases[cmd.Name()] {
			if subcommand(group, alias) == nil {
				cmd.Aliases = append(cmd.Aliases, alias)
			}
		}
	}
}

// subcommand returns the subcommand that has a name or an alias, or nil.
func subcommand(parent *cobra.Command, name string) *cobra.Command {
	for _, cmd := range parent.Commands() {
		if cmd.Name() == name || cmd.HasAlias(name) {
			return cmd
		}
	}

	return nil
}

// FindCommand returns the command that the most words at the start name, which may be parent, and the remaining words.
func FindCommand(parent *cobra.Command, words []string) (*cobra.Command, []string) {
	for len(words) > 0 && subcommand(parent, words[0]) != nil {
		parent = subcommand(parent, words[0])
		words = words[1:]
	}

	return parent, words
}

// Normalize rewrites a command line so that cobra can parse it. It resolves the aliases that change more than one word,
// such as "get hosts" or "roles", and the synonyms of flags. It returns an error with the replacement for a
// command that has moved, or that another tool has under that name.
func Normalize(root *cobra.Command, args []string) ([]string, error) {
	start := commandStart(root, args)
	words, err := resolveWords(root, args[start:])
	if err != nil {
		return nil, err
	}

	if wantsList(root, words) {
		words = slices.Insert(words, 1, "list")
	}

	// The result is never nil, for which cobra would read the arguments of the process.
	args = append([]string{}, slices.Concat(args[:start], words)...)
	if cmd, _, err := root.Find(args); err == nil && !cmd.HasSubCommands() {
		args = normalizeFlags(cmd, args)
	}

	return args, nil
}

// commandStart returns the index of the first argument after the global flags.
func commandStart(root *cobra.Command, args []string) int {
	start := 0
	for start < len(args) && isFlag(args[start]) {
		start += flagLength(root.Flags(), args[start])
	}

	return min(start, len(args))
}

// startsWithWord reports whether there is a first argument, and it is not a flag.
func startsWithWord(args []string) bool { return len(args) > 0 && !isFlag(args[0]) }

func isFlag(arg string) bool { return len(arg) > 1 && arg[0] == '-' }

// lookUpFlag returns the flag that an argument such as --env or -l names, or nil.
func lookUpFlag(flags *pflag.FlagSet, arg string) *pflag.Flag {
	if name, isLong := strings.CutPrefix(arg, "--"); isLong {
		return flags.Lookup(name)
	}

	if len(arg) == 2 {
		return flags.ShorthandLookup(arg[1:])
	}

	return nil
}

// flagLength returns 2 if the next argument is the value of the flag arg, and otherwise 1.
func flagLength(flags *pflag.FlagSet, arg string) int {
	if f := lookUpFlag(flags, arg); f != nil && f.NoOptDefVal == "" {
		return 2
	}

	return 1
}

// resolveWords returns a command line with Muster's own names, in Muster's order.
func resolveWords(root *cobra.Command, typed []string) ([]string, error) {
	words, isSwapped := nounFirst(root, slices.Clone(typed))
	entry, rest, found := findSynonym(root, words)
	switch {
	case !found && isAdHocCommand(root, words):
		return nil, unknownCommand(typed[:2], didYouMean("muster run -l SELECTOR -- PROGRAM"))
	case !found:
		return words, nil
	case entry.operator == runs:
		return append(strings.Fields(entry.replacement), rest...), nil
	case isHelpOfTopic(root, words):
		return words, nil
	case takesArguments(root, words[0]): // "patch status" may name a host: see ForFailedCommand
		return words, nil
	case isSwapped:
		return nil, unknownCommand(typed[:2], entry.advice(root, rest))
	}

	return nil, unknownCommand(typed[:len(entry.words)], entry.advice(root, rest))
}

// isAdHocCommand reports whether a command line has Ansible's form PATTERN -m MODULE or PATTERN -a ARGUMENTS. The
// pattern web is also the name of a command.
func isAdHocCommand(root *cobra.Command, words []string) bool {
	hasModule := slices.Contains(words, "-m") || slices.Contains(words, "-a")
	switch {
	case !hasModule || len(words) < 2 || strings.HasPrefix(words[0], cobra.ShellCompRequestCmd):
		return false
	case words[0] == "web":
		return true
	}

	return subcommand(root, words[0]) == nil && len(similarCommands(root, words[0])) == 0
}

// takesArguments reports whether name is a top-level command without subcommands.
func takesArguments(root *cobra.Command, name string) bool {
	cmd := subcommand(root, name)
	return cmd != nil && cmd.Runnable() && !cmd.HasSubCommands()
}

// isHelpOfTopic reports whether a command line names only a help topic. With more words, as in "output port", it
// is the command of another tool.
func isHelpOfTopic(root *cobra.Command, words []string) bool {
	cmd := subcommand(root, words[0])
	return cmd != nil && cmd.IsAdditionalHelpTopicCommand() && !startsWithWord(words[1:])
}

// nounFirst turns kubectl's order, as in "delete host web1" or "delete host/web1", into "host delete web1". It also
// swaps words that Muster doesn't have, such as "get nodes", so that the suggestion for the noun applies.
func nounFirst(root *cobra.Command, words []string) (_ []string, isSwapped bool) {
	if len(words) < 2 || subcommand(root, words[0]) != nil {
		return words, false
	}

	if entry, _, _ := findSynonym(root, words); len(entry.words) > 1 {
		return words, false
	}

	verb := words[0]
	noun, name, hasName := strings.Cut(words[1], "/")
	rest := words[2:]
	if hasName {
		rest = append([]string{name}, rest...)
	}

	isReading := slices.Contains([]string{"get", "describe", "show", "list", "ls"}, verb)
	if isReading && slices.Contains([]string{"events", "logs", "status", "version"}, noun) {
		return append([]string{noun}, rest...), true
	}

	if isReading && !startsWithWord(rest) && (verb == "get" || strings.HasSuffix(noun, "s")) {
		verb = "list"
	}

	swapped := append([]string{noun, verb}, rest...)
	entry, _, _ := findSynonym(root, swapped)
	switch group := subcommand(root, noun); {
	case group == nil && entry.operator == explains && isCommonVerb(noun): // "change list" starts with its noun
	case group == nil:
		// An exact synonym must cover the verb too, or the verb would become an argument.
		isSwapped = len(entry.words) > 1 || (len(entry.words) == 1 && entry.operator != runs && isCommonVerb(verb))
	case group.HasSubCommands():
		swapped[0] = group.Name()
		isSwapped = subcommand(group, verb) != nil || len(entry.words) > 1 || isCommonVerb(verb)
	}

	if !isSwapped {
		return words, false
	}

	return swapped, true
}

// wantsList reports whether a command line omits the subcommand "list", as "muster roles" and "muster drift" do.
func wantsList(root *cobra.Command, args []string) bool {
	if len(args) == 0 || slices.Contains(args, "--help") || slices.Contains(args, "-h") {
		return false
	}

	group := subcommand(root, args[0])
	if found, _, _ := root.Find(args); group == nil || found != group {
		return false
	}

	hasWord := startsWithWord(args[1:])
	if args[0] == "drift" || args[0] == "audit" {
		return !hasWord
	}

	// In "hosts provision web1", the second word is a verb and not a selector.
	isPlural := group.Annotations[PluralAnnotation] != "" && args[0] != group.Name() && strings.HasSuffix(args[0], "s")
	return isPlural && !(hasWord && len(commandsMeant(group, args[1])) > 0)
}

// normalizeFlags returns the arguments of cmd with each alias of a flag replaced.
func normalizeFlags(cmd *cobra.Command, args []string) []string {
	flags := pflag.NewFlagSet("", pflag.ContinueOnError)
	flags.AddFlagSet(cmd.LocalFlags())
	flags.AddFlagSet(cmd.InheritedFlags())

	out := []string{}
	for i := 0; i < len(args); i++ {
		switch {
		case args[i] == "--":
			return append(out, args[i:]...)
		case !isFlag(args[i]):
			out = append(out, args[i])
			continue
		}

		// A flag such as --role web stands for a term of the selector, so its value changes too.
		if term, length := selectorTerm(cmd, args[i:]); length > 0 {
			out = append(out, "--selector="+term)
			i += length - 1
			continue
		}

		replacement := normalizeFlag(cmd, flags, args[i])
		out = append(out, replacement...)
		if len(replacement) == 1 && flagLength(flags, replacement[0]) == 2 && i+1 < len(args) {
			i++ // the value may start with a dash
			out = append(out, args[i])
		}
	}

	return out
}

// selectorTerm returns the term for which the flag at the start of args stands, and the number of arguments that the
// flag and its value take. That number is 0 for other flags.
func selectorTerm(cmd *cobra.Command, args []string) (term string, length int) {
	name, value, hasValue := strings.Cut(args[0], "=")
	if !strings.HasPrefix(name, "--") || cmd.Flag(name[2:]) != nil {
		return "", 0
	}

	entry, _ := findFlagSynonym(cmd, name, runs)
	key, isTerm := strings.CutSuffix(strings.TrimPrefix(entry.replacement, "--selector="), ":VALUE")
	switch {
	case !isTerm:
	case hasValue:
		return model.Term(key, strings.Split(value, ",")...), 1
	case startsWithWord(args[1:]):
		return model.Term(key, strings.Split(args[1], ",")...), 2
	}

	return "", 0
}

// normalizeFlag returns the arguments that replace one argument that starts with a dash.
func normalizeFlag(cmd *cobra.Command, flags *pflag.FlagSet, arg string) []string {
	name, value, hasValue := strings.Cut(arg, "=")
	suffix := strings.TrimPrefix(arg, name)
	takesSelector := strings.Contains(cmd.Use, syntax.SelectorArgument)

	// Terraform writes long flags with one dash. Among the terms of a selector, -role=web is an exclusion instead.
	if len(name) > 3 && name[1] != '-' {
		_, hasSynonym := findFlagSynonym(cmd, "-"+name, runs, suggests, explains)
		if flags.Lookup(name[1:]) != nil || (hasSynonym && !(takesSelector && hasValue)) {
			name = "-" + name
		}
	}

	if name == "--dry-run" && (value == "client" || value == "server") { // as in kubectl
		return []string{name}
	}

	if lookUpFlag(flags, name) != nil {
		return []string{name + suffix}
	}

	alias, isAlias := findFlagSynonym(cmd, name, runs)
	hasOwnValue := strings.Contains(alias.replacement, "=")
	switch {
	case alias.replacement == "ARGUMENT" && hasValue:
		return []string{value}
	case alias.replacement == "ARGUMENT":
		return nil
	case isAlias && !strings.HasSuffix(alias.replacement, ":VALUE") && !(hasValue && hasOwnValue):
		return []string{alias.replacement + suffix}
	case takesSelector && isNegatedTerm(flags, name+suffix):
		return []string{" " + arg} // the space keeps it from being parsed as a flag
	}

	return []string{name + suffix}
}

// isNegatedTerm reports whether an argument that starts with a dash is a selector term, such as -state:ready, and not a
// flag with its value, such as -ojson.
func isNegatedTerm(flags *pflag.FlagSet, arg string) bool {
	switch {
	case len(arg) == 2 || arg[1] == '-':
		return false
	case arg[1] == 'o':
		return output.Printer{Format: strings.TrimPrefix(arg[2:], "=")}.CheckFormat() != nil
	case arg[1] == 'l':
		return strings.HasPrefix(arg, "-label")
	}

	return flags.ShorthandLookup(arg[1:2]) == nil || arg[1] == 'h'
}
