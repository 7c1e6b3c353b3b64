// Package output prints JSON documents in the formats of the flag -o: as tables, CSV, JSON, YAML, names, or the values
// that a JSONPath selects.
package output

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"
	"sync"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Column is a column of a table. Field may be a path, such as "quota.hosts".
type Column struct{ Title, Field string }

// Columns returns columns from pairs of a title and a field.
func Columns(pairs ...string) []Column {
	var cols []Column
	for i := 0; i+1 < len(pairs); i += 2 {
		cols = append(cols, Column{Title: pairs[i], Field: pairs[i+1]})
	}

	return cols
}

// The output formats. An expression follows jsonpath=.
const (
	Table    = "table"
	Wide     = "wide"
	CSV      = "csv"
	JSONPath = "jsonpath="
)

// Printer prints documents in the format of -o.
type Printer struct {
	W      io.Writer
	Format string
}

// CheckFormat returns an error if the format is unknown, or its JSONPath is invalid.
func (p Printer) CheckFormat() error {
	switch p.Format {
	case Table, Wide, CSV, "json", "yaml", "name", "":
		return nil
	}

	if path, ok := strings.CutPrefix(p.Format, JSONPath); ok {
		_, err := parseJSONPath(path)
		return err
	}

	return fmt.Errorf("-o takes table, wide, csv, json, yaml, name or jsonpath=EXPRESSION, not %q", p.Format)
}

// IsTabular reports whether the output is a human-readable table.
func (p Printer) IsTabular() bool { return p.Format == Table || p.Format == Wide }

// IsDocument reports whether the output is the document itself, or a part of it that a path selects.
func (p Printer) IsDocument() bool { return p.Format == "json" || p.Format == "yaml" || p.IsJSONPath() }

// IsJSONPath reports whether a JSONPath selects the output.
func (p Printer) IsJSONPath() bool { return strings.HasPrefix(p.Format, JSONPath) }

// PrintList prints JSON objects in the output format. cols selects the fields for tables and CSV. For -o name, it
// prints only the first column.
func (p Printer) PrintList(items []json.RawMessage, cols []Column) error {
	items = slices.Clone(items)
	for i := range items {
		items[i] = WithGroupLabels(items[i])
	}

	switch {
	case p.IsDocument():
		// Print an empty list as [] instead of null.
		return p.PrintValue(append([]json.RawMessage{}, items...))
	case p.Format == CSV:
		return p.writeCSV(rowsOf(items, cols, func(cell string) string { return cell }))
	case p.Format == "name":
		for _, item := range items {
			if _, err := fmt.Fprintln(p.W, OneLine(Field(Parse(item), cols[0].Field))); err != nil {
				return err
			}
		}

		return nil
	case p.Format == Wide:
		cols = withAllColumns(cols, items)
	default:
		cols = withSiteColumn(cols, items...)
	}

	rows := rowsOf(items, cols, func(cell string) string { return OneLine(ReadableTime(cell)) })
	if err := p.PrintTable(rows, maxCellLines); err != nil {
		return err
	}

	return p.printOwnerProblems(items, cols)
}

// rowsOf returns the titles of the columns, followed by a row for each item. format turns a field into its cell.
func rowsOf(items []json.RawMessage, cols []Column, format func(string) string) [][]string {
	rows := make([][]string, 1, len(items)+1)
	for _, col := range cols {
		rows[0] = append(rows[0], col.Title)
	}

	for _, item := range items {
		doc := Parse(item)
		cells := make([]string, len(cols))
		for i, col := range cols {
			cells[i] = format(Field(doc, col.Field))
		}

		rows = append(rows, cells)
	}

	return rows
}

// PrintOne prints one object. A table has a line for each column.
func (p Printer) PrintOne(doc json.RawMessage, cols []Column) error {
	doc = WithGroupLabels(doc)
	switch {
	case p.IsDocument():
		return p.PrintDocument(doc)
	case p.Format == "name" || p.Format == CSV:
		return p.PrintList([]json.RawMessage{doc}, cols)
	case p.Format == Wide:
		cols = withAllColumns(cols, []json.RawMessage{doc})
	default:
		cols = withSiteColumn(cols, doc)
	}

	var rows [][]string
	v := Parse(doc)
	for _, col := range cols {
		rows = append(rows, []string{col.Title, OneLine(ReadableTime(Field(v, col.Field)))})
	}

	if err := p.PrintTable(rows, 0); err != nil {
		return err
	}

	return p.printOwnerProblems([]json.RawMessage{doc}, cols)
}

// PrintValue prints a value as its JSON document.
func (p Printer) PrintValue(v any) error {
	doc, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("printing: %w", err)
	}

	return p.PrintDocument(doc)
}

// withSiteColumn returns cols with the column SITE if a site owns any of the objects or settings in items. The last
// Column keeps its place, because only that column is wrapped.
func withSiteColumn(cols []Column, items ...json.RawMessage) []Column {
	isOwned := func(item json.RawMessage) bool {
		var doc struct{ UUID, Site string }
		return bytes.Contains(item, []byte(`"site"`)) && json.Unmarshal(item, &doc) == nil && doc.UUID != "" && doc.Site != ""
	}

	if len(cols) == 0 || !slices.ContainsFunc(items, isOwned) {
		return cols
	}

	return slices.Insert(slices.Clone(cols), max(len(cols)-1, 1), Column{Title: "SITE", Field: "site"})
}

// withAllColumns returns cols plus a column for every other scalar field of items, for -o wide. The added columns keep
// the order of the fields in the documents.
func withAllColumns(cols []Column, items []json.RawMessage) []Column {
	cols = slices.Clone(cols)
	have := map[string]bool{}
	for _, col := range cols {
		have[col.Field] = true
	}

	for _, it := range items {
		o, err := ordered.DecodeObject(it)
		if err != nil {
			continue // prints empty cells
		}

		for _, key := range o.Keys() {
			switch o.Get(key).(type) {
			case nil, *ordered.Object, []any:
			default:
				if !have[key] {
					have[key] = true
					cols = append(cols, Column{Title: strings.ToUpper(OneLine(key)), Field: key})
				}
			}
		}
	}

	return cols
}

// PrintDocument prints a JSON document in the selected format: the values that a JSONPath selects, YAML with the keys
// in the same order, or by default indented JSON.
func (p Printer) PrintDocument(doc []byte) error {
	if path, ok := strings.CutPrefix(p.Format, JSONPath); ok {
		parsed, err := parseJSONPath(path)
		if err != nil {
			return err
		}

		return parsed.print(p.W, doc)
	}

	if p.Format == "yaml" {
		v, err := ordered.Decode(doc)
		if err != nil {
			return fmt.Errorf("printing as YAML: %w", err)
		}

		enc := yaml.NewEncoder(p.W)
		enc.SetIndent(2)
		if err := enc.Encode(yamlNode(v)); err != nil {
			return fmt.Errorf("printing as YAML: %w", err)
		}

		return enc.Close()
	}

	var b bytes.Buffer
	if err := json.Indent(&b, bytes.TrimSpace(doc), "", "  "); err != nil {
		return fmt.Errorf("printing as JSON: %w", err)
	}

	b.WriteByte('\n')
	_, err := p.W.Write(b.Bytes())
	return err
}

// ListPrinter prints a list of any length like PrintDocument, one item at a time.
type ListPrinter struct {
	W      io.Writer
	IsYAML bool
	count  int
}

// Add prints the next item, a JSON document.
func (p *ListPrinter) Add(doc []byte) error {
	p.count++
	if p.IsYAML { // consecutive YAML lists are one list
		one := append(append([]byte{'['}, doc...), ']')
		return Printer{W: p.W, Format: "yaml"}.PrintDocument(one)
	}

	var b bytes.Buffer
	if p.count == 1 {
		b.WriteString("[\n  ")
	} else {
		b.WriteString(",\n  ")
	}

	if err := json.Indent(&b, doc, "  ", "  "); err != nil {
		return fmt.Errorf("printing as JSON: %w", err)
	}

	_, err := p.W.Write(b.Bytes())
	return err
}

// End finishes the list.
func (p *ListPrinter) End() error {
	text := "\n]\n"
	if p.count == 0 {
		text = "[]\n"
	} else if p.IsYAML {
		text = ""
	}

	_, err := io.WriteString(p.W, text)
	return err
}

// notTextInYAML11 matches strings that many programs read as a boolean or number unless they are quoted.
var notTextInYAML11 = sync.OnceValue(func() *regexp.Regexp {
	return regexp.MustCompile(`(?i)^([yn]|yes|no|on|off|[-+]?[0-9][0-9_]*(:[0-5]?[0-9])+(\.[0-9_]*)?)$`)
})

// yamlNode converts a value from ordered.Decode to a YAML node, keeping the order of keys. Multiline strings become
// literal blocks where possible, and strings that YAML 1.1 would read as booleans or numbers are quoted.
func yamlNode(v any) *yaml.Node {
	switch v := v.(type) {
	case *ordered.Object:
		n := &yaml.Node{Kind: yaml.MappingNode}
		for _, key := range v.Keys() {
			n.Content = append(n.Content, yamlNode(key), yamlNode(v.Get(key)))
		}

		return n
	case []any:
		n := &yaml.Node{Kind: yaml.SequenceNode}
		for _, item := range v {
			n.Content = append(n.Content, yamlNode(item))
		}

		return n
	case string:
		n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: v}
		switch multiline := strings.Contains(v, "\n"); {
		case multiline && strings.TrimLeft(v, " \t\r\n") == v: // a block must not begin with blanks
			n.Style = yaml.LiteralStyle
		case multiline, notTextInYAML11().MatchString(v):
			n.Style = yaml.DoubleQuotedStyle
		}

		return n
	case json.Number:
		return ordered.NumberToYAML(v)
	case nil:
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null", Value: "null"}
	}

	return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(v)} // a number or a boolean
}

// Documents returns values as JSON, for PrintList.
func Documents[T any](values []T) []json.RawMessage {
	docs := make([]json.RawMessage, len(values))
	for i, v := range values {
		docs[i] = model.ToJSON(v)
	}

	return docs
}

// printOwnerProblems explains below a table why some of its objects have stopped, because a column would cut that off.
func (p Printer) printOwnerProblems(items []json.RawMessage, cols []Column) error {
	if !slices.ContainsFunc(cols, func(col Column) bool { return col.Field == "owner" }) {
		return nil
	}

	for _, item := range items {
		doc := Parse(item)
		problem := cmp.Or(Field(doc, "ownerProblem"), Field(doc, "problem"))
		if problem == "" {
			continue
		}

		if _, err := fmt.Fprintln(p.W, OneLine("warning: "+Field(doc, cols[0].Field)+": "+problem)); err != nil {
			return err
		}
	}

	return nil
}
