package selector

import (
	"strings"
	"testing"
)

func TestParseRefusesIncompleteSelectors(t *testing.T) {
	for _, text := range []string{
		"-", "a or", "or a", "a and or b", "(a", "a)", "()", `a:"b`, "{a", ":a", "a:b,", "a != b", "\xff",
		"{a}", strings.Repeat("(", 1000), strings.Repeat("a", 2000),
	} {
		if tree, err := Parse(text); err == nil {
			t.Errorf("%.20q is parsed as %v", text, tree)
		}
	}
}

func TestMatchTakesWildcards(t *testing.T) {
	for pattern, want := range map[string]bool{
		"*":      true,
		"a*b":    true,
		"a/?[*":  true,
		"*ab*":   true,
		"*a":     false,
		"a/??[*": false,
		"":       false,
	} {
		if Match(pattern, "a/é[aab") != want {
			t.Errorf("%q matches: %v", pattern, !want)
		}
	}
}
