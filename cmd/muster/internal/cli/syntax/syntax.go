// Package syntax describes the arguments and flags of commands, for both the commands and their suggestions.
package syntax

import (
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/cobra"
)

// FlagSection is the annotation of a flag with the heading under which the help lists it.
const FlagSection = "section"

// SelectorArgument is the argument of commands that take a selector without --selector.
const SelectorArgument = "[SELECTOR...]"

// Arguments returns the arguments in a usage line.
func Arguments(use string) (words []string) {
	_, arguments, _ := strings.Cut(use, " ")
	for w := range strings.FieldsSeq(arguments) {
		w, _, _ = strings.Cut(strings.Trim(w, "[]"), "[") // the rest of KEY[=VALUE] is only for the help
		if w != strings.ToUpper(w) || strings.HasPrefix(w, "-") {
			break
		}

		words = append(words, w)
	}

	return words
}

// HostPosition returns the index of HOST among the arguments in a usage line, or -1.
func HostPosition(use string) int {
	return slices.IndexFunc(Arguments(use), func(word string) bool { return word == "HOST" || word == "HOST..." })
}

// HasVisibleFlag reports whether a command has a flag that is not hidden.
func HasVisibleFlag(cmd *cobra.Command, name string) bool {
	f := cmd.Flags().Lookup(name)
	return f != nil && !f.Hidden
}

var shellWord = regexp.MustCompile(`^[A-Za-z0-9_./:=,+@-]+$`)

// QuoteWord quotes a word for a shell, and for OpenSSH's configuration.
func QuoteWord(word string) string {
	if shellWord.MatchString(word) {
		return word
	}

	return "'" + strings.ReplaceAll(word, "'", `'"'"'`) + "'"
}
