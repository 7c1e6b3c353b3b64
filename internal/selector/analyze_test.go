package selector

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

// inProd decides the env: terms for a host in the environment prod, and leaves all other terms open.
func inProd(term Term) (matches, known bool) {
	return slices.Contains(term.Values, Value{Text: "prod"}), term.Key == "env"
}

func TestCanMatchAssumesEitherResultForUnknownTerms(t *testing.T) {
	for text, want := range map[string]bool{
		"":                            true,
		"env:prod":                    true,
		"env:test":                    false,
		"env:test,prod":               true,
		"-env:prod":                   false,
		"-env:test":                   true,
		"label.a:b":                   true,
		"-label.a:b":                  true,
		"env:prod label.a:b":          true,
		"env:test label.a:b":          false,
		"env:test or label.a:b":       true,
		"env:test or env:dev":         false,
		"-(env:prod label.a:b)":       true,
		"-(env:prod or label.a:b)":    false,
		"-(-env:test or label.a:b)":   false,
		"(env:test or a) (env:dev b)": false,
	} {
		tree, err := Parse(text)
		if err != nil {
			t.Fatalf("%q: %v", text, err)
		}

		if got := CanMatch(tree, inProd); got != want {
			t.Errorf("%q can match: %v, want %v", text, got, want)
		}
	}
}

func TestReplaceValuesKeepsTheRestAsWritten(t *testing.T) {
	rename := func(key, value string) (string, bool) { return `"new name"`, key == "env" && value != "test" }
	for text, want := range map[string]string{
		"env:prod":                           `env:"new name"`,
		"  ( env:test,prod  OR  a:b)":        `  ( env:test,"new name"  OR  a:b)`,
		`-env:"prod" env:!='pr od' env=prod`: `-env:"new name" env:!="new name" env=prod`,
		`env:"prod*"`:                        `env:"new name"`,

		// Patterns, other keys, search words and invalid selectors stay.
		"env:prod*":          "env:prod*",
		"label.env:prod":     "label.env:prod",
		"label:env=prod":     "label:env=prod",
		"env prod":           "env prod",
		`name:"a env:prod"`:  `name:"a env:prod"`,
		"env:prod (a":        "env:prod (a",
		"env:prod) env:prod": "env:prod) env:prod",
		"":                   "",
	} {
		if got := ReplaceValues(text, rename); got != want {
			t.Errorf("%q becomes %q, want %q", text, got, want)
		}
	}
}

// withValues returns a copy of a tree in which every value that is not a pattern has the given text.
func withValues(node Node, text string) Node {
	convert := func(nodes []Node) []Node {
		nodes = slices.Clone(nodes)
		for i := range nodes {
			nodes[i] = withValues(nodes[i], text)
		}

		return nodes
	}

	switch node := node.(type) {
	case And:
		return And(convert(node))
	case Or:
		return Or(convert(node))
	case Not:
		return Not{withValues(node.Node, text)}
	case Term:
		node.Values = slices.Clone(node.Values)
		for i, value := range node.Values {
			if !value.Pattern && node.Key != "" {
				node.Values[i].Text = text
			}
		}

		return node
	}

	return node
}

func FuzzReplaceValuesChangesOnlyValues(f *testing.F) {
	for _, text := range []string{
		"env:a,b* or -(label:k=v cpus>=4)", `env:"a \" b" word,'x y'`, `a:"}" env!=b`, "env:a)", " ", "a:b,c=d",
	} {
		f.Add(text)
	}

	f.Fuzz(func(t *testing.T, text string) {
		replaced := ReplaceValues(text, func(string, string) (string, bool) { return `"x y"`, true })
		tree, err := Parse(text)
		if err != nil {
			if replaced != text {
				t.Fatalf("the invalid selector %q becomes %q", text, replaced)
			}

			return
		}

		if !CanMatch(tree, func(Term) (matches, known bool) { return false, false }) {
			t.Fatalf("%q cannot match, although no term is decided", text)
		}

		got, err := Parse(replaced)
		if err != nil && strings.Contains(err.Error(), "at most") {
			t.Skip("the replacements exceed a limit")
		}

		if want := withValues(tree, "x y"); err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("%q becomes %q, which is parsed as %v, %v; want %v", text, replaced, got, err, want)
		}
	})
}
