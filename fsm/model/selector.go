package model

import "strings"

const maxSavedSelector = 4096 // bytes

// Selector is the document of a saved selector. With labels it is a rule: the hosts that it matches have them.
type Selector struct {
	UUID         string `json:"uuid,omitempty"`
	Version      int    `json:"version,omitempty"`
	Name         string `json:"name"`
	Description  string `json:"description"`
	Organization string `json:"organization"`
	Query        string `json:"q"`                // the selector
	Labels       Labels `json:"labels,omitempty"` // that matching hosts get
}

// Validate returns Invalid for a bad name or label, and for a query that is empty or too long. It does not parse the query.
func (s *Selector) Validate() error {
	if err := CheckName("selector", s.Name); err != nil {
		return err
	}
	if strings.TrimSpace(s.Query) == "" || len(s.Query) > maxSavedSelector {
		return Errorf(Invalid, "q: give a selector of at most %d bytes, like app:web env:prod, or * for all hosts", maxSavedSelector)
	}
	return s.Labels.Validate()
}

// SelectorRow is the row of a saved selector.
type SelectorRow struct {
	Object
	Document Selector `json:"document"`
}

// Table names the table of saved selectors.
func (*SelectorRow) Table() string { return "selector" }

// Term returns the term of a selector that matches any of the values of a key literally.
func Term(key string, values ...string) string {
	quoted := make([]string, len(values))
	for i, value := range values {
		quoted[i] = QuoteWord(value)
	}
	return key + ":" + strings.Join(quoted, ",")
}

// QuoteWord quotes a string if a selector would not take it literally.
func QuoteWord(text string) string {
	if text != "" && !strings.ContainsAny(text, " \t\r\n\"'\\,:*?(){}<>=!") {
		return text
	}
	return `"` + strings.ReplaceAll(strings.ReplaceAll(text, `\`, `\\`), `"`, `\"`) + `"`
}

func selectorType() Type {
	return Type{
		Name: "selector", Title: "selector", Owner: "organization", Path: "selectors", Route: "selectors", Param: "selector", NameField: "name",
		New: func() any { return &Selector{} },
		Command: Command{
			Noun: "selector", Argument: "SELECTOR", Summary: "Saved selectors: groups of hosts under a name, and rules that label hosts",
			Example: "  muster host selector create shop -q 'app:web env:prod'\n  muster host list group:shop\n" +
				"  muster host selector create debian -q fact.os:debian --label family=deb",
			Columns: []Column{{"NAME", "name"}, {"LABELS", "labels"}, {"DESCRIPTION", "description"}, {"QUERY", "q"}},
			Flags: []Flag{
				descriptionFlag(), {Name: "query", Short: "q", Field: "q", Help: "which hosts: see muster help selectors"},
				{Name: "label", Field: "labels", Help: "KEY=VALUE that the matching hosts get; may be repeated, and replaces the former labels", List: true},
			},
		},
	}
}
