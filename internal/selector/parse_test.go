package selector

import (
	"reflect"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
)

func TestParseRefusesIncompleteSelectors(t *testing.T) {
	for _, text := range []string{
		"-", "a or", "or a", "a and or b", "(a", "a)", "()", `a:"b`, "{a", ":a", "a:b,", "a != b", "\xff",
		strings.Repeat("(", 1000), strings.Repeat("a", 2000),
	} {
		if tree, err := Parse(text); err == nil {
			t.Errorf("%.20q is parsed as %v", text, tree)
		}
	}
}

func TestQuotedValuesAreLiteral(t *testing.T) {
	for _, value := range []string{"", "a b", `"\`, "a,b", "*", "a<b", "it's", "(é)", "=", "or"} {
		want := And{Term{"name", Equal, []Value{{Text: value}}}}
		if got, err := Parse(model.Term("name", value)); err != nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q is parsed as %v, %v", value, got, err)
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
