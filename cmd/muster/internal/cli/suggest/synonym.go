package suggest

import (
	_ "embed"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"

	"github.com/muster-hq/muster/internal/slicesx"
)

// commandSynonyms lists commands that Muster doesn't have under those names. The file explains its format.
//
//go:embed synonyms.txt
var commandSynonyms string

// flagSynonyms does the same for flags.
//
//go:embed flag_synonyms.txt
var flagSynonyms string

// The operators between the two sides of a synonym.
const (
	runs     = " = "  // the replacement is exact, so it runs
	suggests = " -> " // the replacement is only suggested
	explains = " ! "  // the replacement is a sentence that says what to do
)

// synonym is a line of synonyms.txt or flag_synonyms.txt.
type synonym struct {
	words       []string // each has alternatives separated by |
	scope       []string // the commands and flags to which the synonym of a flag is limited
	operator    string
	replacement string
}

var (
	synonymsOfCommands = sync.OnceValue(func() []synonym { return parseSynonyms(commandSynonyms) })
	synonymsOfFlags    = sync.OnceValue(func() []synonym { return parseSynonyms(flagSynonyms) })
)

func parseSynonyms(text string) (all []synonym) {
	for line := range strings.Lines(text) {
		for _, operator := range []string{runs, suggests, explains} {
			left, right, ok := strings.Cut(line, operator)
			if !ok || strings.HasPrefix(line, "#") {
				continue
			}

			words, scope, hasScope := strings.Cut(left, " in ")
			entry := synonym{words: strings.Fields(words), operator: operator, replacement: strings.TrimSpace(right)}
			if hasScope {
				entry.scope = strings.Split(scope, ", ")
			}

			all = append(all, entry)
			break
		}
	}

	return all
}

// matches reports whether a command line starts with the synonym's words.
func (s synonym) matches(typed ...string) bool {
	isAmong := func(alternatives, word string) bool { return slices.Contains(strings.Split(alternatives, "|"), word) }
	return len(s.words) <= len(typed) && slices.EqualFunc(s.words, typed[:len(s.words)], isAmong)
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

	for _, entry := range synonymsOfCommands() {
		if len(entry.words) > len(best.words) && entry.matches(words...) {
			best = entry
		}
	}

	return best, words[len(best.words):], best.words != nil
}

// findFlagSynonym returns the first synonym of a flag that applies to cmd and has one of the operators.
func findFlagSynonym(cmd *cobra.Command, flag string, operators ...string) (synonym, bool) {
	return slicesx.Find(synonymsOfFlags(), func(entry synonym) bool {
		return entry.matches(flag) && slices.Contains(operators, entry.operator) && entry.appliesTo(cmd)
	})
}

// appliesTo reports whether cmd is in the scope of a flag's synonym, and has the flag that replaces it.
func (s synonym) appliesTo(cmd *cobra.Command) bool {
	isInScope := func(scope string) bool {
		if name, ok := strings.CutPrefix(scope, "--"); ok {
			return cmd.Flag(name) != nil
		}

		return strings.HasPrefix(cmd.CommandPath()+" ", "muster "+scope+" ")
	}

	if s.scope != nil && !slices.ContainsFunc(s.scope, isInScope) {
		return false
	}

	first := s.replacement[:strings.IndexAny(s.replacement+" ", " =,")]
	return !strings.HasPrefix(first, "--") || isInScope(first)
}
