// Package suggest accepts other names for commands and flags, and says what someone may mean by an unknown one. It
// reads only the tree of cobra commands. All of its errors are mistakes in the command line.
package suggest

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/muster-hq/muster/cmd/muster/internal/cli/syntax"
	"github.com/muster-hq/muster/internal/slicesx"
	"github.com/muster-hq/muster/internal/typo"
)

// maxSuggestions is how many commands are suggested for an unknown one.
const maxSuggestions = 3

func unknownCommand(words []string, advice string) error {
	return fmt.Errorf("unknown command %q: %s", strings.Join(words, " "), advice)
}

func didYouMean(suggestions ...string) string {
	return "did you mean " + strings.Join(suggestions, " or ") + "?"
}

// UnknownSubcommand returns an error with advice for args, whose first element is not a subcommand of group.
func UnknownSubcommand(group *cobra.Command, args []string) error {
	words := append(strings.Fields(group.CommandPath())[1:], args[0])
	return unknownCommand(words, cmp.Or(searchTree(group, args), commandsOf(group)))
}

// ForFailedCommand returns advice for a command line whose argument may be a guessed subcommand, or "".
func ForFailedCommand(root *cobra.Command, args []string) string {
	args = args[commandStart(root, args):]
	entry, rest, found := findSynonym(root, args)
	if !found {
		return ""
	}

	return fmt.Sprintf("%q is not a command: %s", strings.Join(args[:len(entry.words)], " "), entry.advice(root, rest))
}

// commandsOf says what a group offers. It is the advice when no single command is known to fit.
func commandsOf(group *cobra.Command) string {
	if !group.HasParent() {
		return "Muster has nothing by that name; its main commands are muster host, role, app, setting, plan, apply, " +
			"drift and run: see muster --help"
	}

	var names []string
	for _, cmd := range group.Commands() {
		if cmd.IsAvailableCommand() {
			names = append(names, cmd.Name())
		}
	}

	return fmt.Sprintf("%s has the commands %s: see %[1]s --help", group.CommandPath(), strings.Join(names, ", "))
}

// advice says what to do instead of the synonym's command. next has the words that the user typed after it.
func (s synonym) advice(root *cobra.Command, next []string) string {
	if s.operator == explains {
		return s.replacement
	}

	var suggestions []string
	for replacement := range strings.SplitSeq(s.replacement, " or ") {
		words := strings.Fields(replacement)
		switch cmd, arguments := FindCommand(root, words); {
		case len(arguments) > 0:
			suggestions = append(suggestions, "muster "+replacement)
		case cmd.HasSubCommands():
			return cmp.Or(ForCommand(root, append(words, next...)), commandsOf(cmd))
		default:
			suggestions = append(suggestions, suggestionFor(cmd, nil))
		}
	}

	return didYouMean(suggestions...)
}

// ForCommand says which command some words may stand for, or returns "".
func ForCommand(root *cobra.Command, words []string) string {
	if entry, rest, found := findSynonym(root, words); found {
		return entry.advice(root, rest)
	}

	cmd, rest := FindCommand(root, words)
	if cmd.HasSubCommands() && startsWithWord(rest) {
		return searchTree(cmd, rest)
	}

	return didYouMean(suggestionFor(cmd, nil))
}

// suggestionFor returns the usage of cmd, or of the subcommand that the next words name.
func suggestionFor(cmd *cobra.Command, next []string) string {
	cmd, _ = FindCommand(cmd, next)
	if cmd.HasSubCommands() {
		if subcommand(cmd, "list") == nil {
			return cmd.CommandPath() + " --help"
		}

		cmd = subcommand(cmd, "list")
	}

	if strings.Contains(cmd.Use, " -- PROGRAM") {
		return cmd.CommandPath() + " HOST -- PROGRAM"
	}

	required, _, _ := strings.Cut(cmd.Use, " [")
	if cmd.Name() == "create" || cmd.Name() == "edit" { // their argument is optional only with a file
		required = strings.NewReplacer("[", "", "]", "").Replace(cmd.Use)
	}

	return cmd.Parent().CommandPath() + " " + strings.NewReplacer("[=VALUE]", "=VALUE", "...", "").Replace(required)
}

// searchTree says what someone may mean who types args after group, if the first is not a subcommand. It returns "" if
// nothing fits.
func searchTree(group *cobra.Command, args []string) string {
	if !group.HasParent() && strings.ContainsAny(args[0], "0123456789.") {
		return "write the command first, as in muster host show HOST, muster run HOST -- PROGRAM or muster apply DIR"
	}

	found := commandsMeant(group, args[0])
	if len(found) == 0 {
		if advice := cmp.Or(adviceForOwnedNoun(group, args), adviceForCompound(group, args[0])); advice != "" {
			return advice
		}

		found = similarCommands(group, args[0])
	}

	if len(found) == 0 && group.HasParent() {
		return adviceForName(group, args)
	}

	if len(found) == 0 {
		return ""
	}

	if len(found) > maxSuggestions {
		paths := slicesx.Map(found, (*cobra.Command).CommandPath)
		return "name the type of object: " + strings.Join(paths, ", ")
	}

	suggestions := slicesx.Map(found, func(cmd *cobra.Command) string { return suggestionFor(cmd, args[1:]) })
	return didYouMean(suggestions...)
}

// nearVerbs returns verbs of Muster, each followed by the words that people use in its place. If a group has several
// verbs for a word, the first is suggested.
func nearVerbs() []string {
	return []string{
		"list all find search query",
		"show status inspect detail details cat read print display dump",
		"list status",
		"create init register make define generate issue",
		"edit set modify change rename configure",
		"set edit put write store modify change",
		"delete del destroy drop purge revoke unregister deregister",
		"run start trigger execute exec launch",
		"cancel stop abort kill withdraw",
		"kill stop terminate close",
		"pause hold",
		"resume continue unpause",
		"retry rerun restart",
		"approve accept",
		"accept approve sign",
		"reject deny decline",
		"disable lock deactivate suspend block",
		"enable unlock activate",
		"rotate renew regenerate",
		"history log logs",
		"use switch select",
	}
}

// isCommonVerb reports whether a word is a verb that several groups of commands could have.
func isCommonVerb(word string) bool {
	verbs := strings.Fields(strings.Join(nearVerbs(), " "))
	for _, aliases := range verbAliases() {
		verbs = append(verbs, aliases...)
	}

	return slices.Contains(verbs, word)
}

// commandsMeant returns the commands that someone may mean who types a verb after group. The same verb in another group
// usually acts on something else, so that counts only among the groups whose commands act on hosts.
func commandsMeant(group *cobra.Command, verb string) []*cobra.Command {
	// The commands that are buried deeper, or that maintain the cluster, share only the word with what was meant.
	found := slices.DeleteFunc(descendantsNamed(group, verb), func(cmd *cobra.Command) bool {
		owner := strings.Fields(cmd.CommandPath())[1]
		isForCluster := owner == "cluster" || owner == "backup" || owner == "account"
		return cmd.Parent() != group && (isForCluster || (!group.HasParent() && cmd.Parent().Parent() != group))
	})

	aboutHosts := []string{"host", "machine", "agent"}
	if len(found) == 0 && slices.Contains(aboutHosts, group.Name()) {
		found = slices.DeleteFunc(descendantsNamed(group.Root(), verb), func(cmd *cobra.Command) bool {
			isTopLevel := cmd.Parent() == cmd.Root()
			return syntax.HostPosition(cmd.Use) < 0 || (!isTopLevel && !slices.Contains(aboutHosts, cmd.Parent().Name()))
		})
	}

	for _, line := range nearVerbs() {
		words := strings.Fields(line)
		cmd := subcommand(group, words[0])
		if len(found) == 0 && cmd != nil && group.HasParent() && slices.Contains(words, verb) {
			found = append(found, cmd)
		}
	}

	return found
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

// adviceForOwnedNoun handles lines such as "env hosts" and "role setting set", where Muster names the owner in a flag.
func adviceForOwnedNoun(owner *cobra.Command, args []string) string {
	cmd, _ := FindCommand(owner.Root(), args)
	if cmd.HasSubCommands() {
		cmd = subcommand(cmd, "list")
	}

	if cmd == nil || !syntax.HasVisibleFlag(cmd, owner.Name()) {
		return ""
	}

	placeholder := strings.ToUpper(syntax.KindOfParam(owner.Name()).Name)
	return didYouMean(suggestionFor(cmd, nil) + " --" + owner.Name() + " " + cmp.Or(placeholder, "NAME"))
}

// adviceForCompound handles words such as list-hosts and set-password, by trying the noun before the verb.
func adviceForCompound(group *cobra.Command, word string) string {
	verb, noun, _ := strings.Cut(word, "-")
	if noun == "" || strings.Contains(noun, "-") {
		return ""
	}

	path := strings.Fields(group.CommandPath())[1:]
	words := append(slices.Clone(path), noun, verb)
	entry, _, _ := findSynonym(group.Root(), words)
	if subcommand(group, noun) == nil && len(entry.words) <= len(path) {
		return adviceForOwnedNoun(group, []string{noun, verb})
	}

	// In a word such as ssh-key, the first part is not a verb.
	if cmd, _ := FindCommand(group.Root(), words); !isCommonVerb(verb) && cmd.Name() != verb &&
		len(entry.words) < len(words) && !group.HasParent() {
		return ""
	}

	return ForCommand(group.Root(), words)
}

// adviceForName handles an object's name in place of the verb, as in "host web1" or "role web show".
func adviceForName(group *cobra.Command, args []string) string {
	if cmd, _ := FindCommand(group, args[1:]); cmd != group {
		return didYouMean(suggestionFor(cmd, nil))
	}

	// A word without digits or punctuation may be a verb that Muster lacks.
	show := subcommand(group, "show")
	if show == nil || startsWithWord(args[1:]) || !strings.ContainsAny(args[0], "0123456789./") {
		return ""
	}

	return didYouMean(show.Parent().CommandPath() + " " + show.Name() + " " + syntax.QuoteWord(args[0]))
}

// similarCommands returns the subcommands whose names differ from name by a typing error.
func similarCommands(group *cobra.Command, name string) []*cobra.Command {
	return slicesx.Filter(group.Commands(), func(cmd *cobra.Command) bool {
		return cmd.IsAvailableCommand() && slices.ContainsFunc(append([]string{cmd.Name()}, cmd.Aliases...), isTypoOf(name))
	})
}

// isTypoOf returns a function that reports whether typed is probably a misspelling of a name. A word that starts with
// another letter or has a prefix such as "un" is more likely to mean something else.
func isTypoOf(typed string) func(name string) bool {
	return func(name string) bool {
		return strings.EqualFold(typed, name) || (typed != "" && typed[0] == name[0] && typo.Likely(typed, name))
	}
}

// ForFlag says what to do about an unknown flag.
func ForFlag(cmd *cobra.Command, typed string) string {
	switch entry, _ := findFlagSynonym(cmd, typed, suggests, explains); entry.operator {
	case explains:
		return entry.replacement
	case suggests:
		return didYouMean(entry.replacement)
	}

	// The flag may be named after an argument, as in "role show --role web".
	name := strings.TrimLeft(typed, "-")
	isArgument := func(word string) bool {
		return name == "name" || strings.EqualFold(strings.TrimSuffix(word, "..."), name) ||
			syntax.KindOfWord(word).Flag == name
	}

	if slices.ContainsFunc(syntax.Arguments(cmd.Use), isArgument) {
		return "specify the value as an argument, as in " + cmd.Parent().CommandPath() + " " + cmd.Use
	}

	// A flag is similar if it has a typing error, or a word more or less, such as --security-only.
	var similar []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		isExtension := strings.HasPrefix(name, f.Name+"-") || strings.HasPrefix(f.Name, name+"-")
		if !f.Hidden && (isTypoOf(name)(f.Name) || isExtension) {
			similar = append(similar, "--"+f.Name)
		}
	})

	if len(similar) == 1 {
		return didYouMean(similar[0])
	}

	return flagsOf(cmd)
}

// flagsOf lists a command's own flags. It is the advice when no single flag is known to fit.
func flagsOf(cmd *cobra.Command) string {
	if cmd.HasSubCommands() {
		return commandsOf(cmd)
	}

	var names []string
	cmd.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden && f.Name != "help" && f.Annotations[syntax.FlagSection] == nil {
			names = append(names, "--"+f.Name)
		}
	})

	if len(names) == 0 {
		return fmt.Sprintf("omit it, because %s takes only the global flags: see %[1]s --help", cmd.CommandPath())
	}

	return fmt.Sprintf("%s takes %s: see %[1]s --help", cmd.CommandPath(), strings.Join(names, ", "))
}
