package cli

import (
	"cmp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// pluralAnnotation is the annotation of a command with a plural alias, which runs its subcommand "list".
const pluralAnnotation = "plural"

// verbAliases returns the other names of the standard verbs.
func verbAliases() map[string][]string {
	return map[string][]string{
		"list":   {"ls"},
		"show":   {"get", "describe"},
		"create": {"add"},
		"edit":   {"update"},
		"delete": {"rm", "remove"},
		"remove": {"rm", "delete"},
	}
}

// addVerbAliases gives the subcommands of a group the aliases of their verbs, unless those names are taken.
func addVerbAliases(group *cobra.Command) {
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

// Normalize rewrites a command line so that cobra can parse it. It resolves the aliases that change more than one word,
// such as "get hosts" or "roles", and the synonyms of flags. It returns a usage error with the replacement for a
// command that has moved, or that another tool has under that name.
func Normalize(root *cobra.Command, args []string) ([]string, error) {
	start := 0
	for start < len(args) && isFlag(args[start]) {
		start += flagLength(root.Flags(), args[start])
	}

	start = min(start, len(args))
	end := start
	for end < len(args) && !isFlag(args[end]) {
		end++
	}

	words, err := resolveWords(root, args[start:end])
	if err != nil {
		return nil, err
	}

	if wantsList(root, words, args[end:]) {
		words = slices.Insert(words, 1, "list")
	}

	// The result is never nil, for which cobra would read the arguments of the process.
	args = append([]string{}, slices.Concat(args[:start], words, args[end:])...)
	if cmd, _, err := root.Find(args); err == nil && !cmd.HasSubCommands() {
		args = normalizeFlags(cmd, args)
	}

	return args, nil
}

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

// resolveWords returns the words of a command with Muster's own names, in Muster's order.
func resolveWords(root *cobra.Command, typed []string) ([]string, error) {
	words := nounFirst(root, slices.Clone(typed))
	entry, rest, found := findSynonym(root, words)
	switch {
	case !found:
		return words, nil
	case entry.isExact:
		return append(strings.Fields(entry.replacement), rest...), nil
	}

	return nil, unknownCommand(typed[:max(len(typed)-len(rest), 1)], completeSuggestion(root, entry.replacement, rest))
}

// nounFirst turns kubectl's order, as in "delete host web1", into "host delete web1". "get" without a name lists.
func nounFirst(root *cobra.Command, words []string) []string {
	verbs := []string{"get", "describe", "create", "edit", "delete", "label", "list", "ls", "show"}
	if len(words) < 2 || !slices.Contains(verbs, words[0]) {
		return words
	}

	group := subcommand(root, words[1])
	if words[0] == "get" && group != nil && group.Name() == "events" {
		return words[1:]
	}

	verb := words[0]
	if verb == "get" && len(words) == 2 {
		verb = "list"
	}

	if group == nil || subcommand(group, verb) == nil {
		return words
	}

	return append([]string{group.Name(), verb}, words[2:]...)
}

// wantsList reports whether a command line omits the subcommand "list", as "muster roles" and "muster drift" do. rest
// has the arguments from the first flag on.
func wantsList(root *cobra.Command, words, rest []string) bool {
	if len(words) == 0 || slices.Contains(rest, "--help") || slices.Contains(rest, "-h") {
		return false
	}

	group := subcommand(root, words[0])
	if group == nil {
		return false
	}

	if found, _, _ := root.Find(slices.Concat(words, rest)); found != group {
		return false
	}

	plural := group.Annotations[pluralAnnotation]
	isPlural := plural != "" && words[0] != group.Name() && strings.HasSuffix(words[0], "s")
	return isPlural || (len(words) == 1 && (words[0] == "drift" || words[0] == "audit"))
}

// flagAliases returns the exact synonyms of flags, most of which come from Ansible, Terraform and kubectl. An alias
// works in each command that has the flag, unless the command has a flag of that name itself.
func flagAliases() map[string]string {
	return map[string]string{
		"--organization": "--org",
		"--environment":  "--env",
		"--application":  "--app",
		"--hosts":        "--selector",
		"--auto-approve": "--yes",
		"-y":             "--yes",
		"-C":             "--dry-run",
		"--cron":         "--schedule",
		"--filename":     "--file",
		"--watch":        "--follow",
		"-w":             "--follow",
		"-f":             "--follow",
		"--tail":         "--lines",
		"--sort-by":      "--sort",
		"--become-user":  "--as",
		"--verbose":      "--debug",
		"-v":             "--debug",
	}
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

		replacement := normalizeFlag(cmd, flags, args[i])
		out = append(out, replacement...)
		if len(replacement) == 1 && flagLength(flags, replacement[0]) == 2 && i+1 < len(args) {
			i++ // the value may start with a dash
			out = append(out, args[i])
		}
	}

	return out
}

// normalizeFlag returns the arguments that replace one argument that starts with a dash.
func normalizeFlag(cmd *cobra.Command, flags *pflag.FlagSet, arg string) []string {
	name, value, hasValue := strings.Cut(arg, "=")
	suffix := strings.TrimPrefix(arg, name)
	aliases := flagAliases()

	// Terraform writes long flags with one dash.
	if len(name) > 3 && name[1] != '-' && lookUpFlag(flags, cmp.Or(aliases["-"+name], "-"+name)) != nil {
		name = "-" + name
	}

	isSiteCommand := cmd.Parent() == cmd.Root() && slices.Contains([]string{"apply", "plan", "validate"}, cmd.Name())
	switch alias := aliases[name]; {
	case name == "--dry-run" && (value == "client" || value == "server"): // as in kubectl
		return []string{name}
	case lookUpFlag(flags, name) != nil:
		return []string{name + suffix}
	case isSiteCommand && (name == "-f" || name == "--filename"): // kubectl's name for DIR
		if hasValue {
			return []string{value}
		}

		return nil
	case alias != "" && lookUpFlag(flags, alias) != nil:
		return []string{alias + suffix}
	case strings.Contains(cmd.Use, selectorArgument) && isNegatedTerm(flags, arg):
		return []string{" " + arg} // the space keeps it from being parsed as a flag
	}

	return []string{arg}
}

// isNegatedTerm reports whether an argument that starts with a dash is a selector term, such as -state:ready, and not a
// flag with its value, such as -ojson.
func isNegatedTerm(flags *pflag.FlagSet, arg string) bool {
	switch {
	case len(arg) == 2 || arg[1] == '-':
		return false
	case arg[1] == 'o':
		return printer{form: strings.TrimPrefix(arg[2:], "=")}.checkForm() != nil
	case arg[1] == 'l':
		return strings.HasPrefix(arg, "-label")
	}

	return flags.ShorthandLookup(arg[1:2]) == nil || arg[1] == 'h'
}
