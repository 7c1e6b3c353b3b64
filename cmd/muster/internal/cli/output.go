package cli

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

// column is a column of a table. Field may be a path, such as "quota.hosts".
type column struct{ Title, Field string }

// columns returns columns from pairs of a title and a field.
func columns(pairs ...string) []column {
	var cols []column
	for i := 0; i+1 < len(pairs); i += 2 {
		cols = append(cols, column{Title: pairs[i], Field: pairs[i+1]})
	}

	return cols
}

// The output formats. An expression follows jsonpath=.
const (
	formTable = "table"
	formWide  = "wide"
	formCSV   = "csv"
	formPath  = "jsonpath="
)

// printer prints documents in the format of -o.
type printer struct {
	w    io.Writer
	form string
}

func (p printer) checkForm() error {
	switch p.form {
	case formTable, formWide, formCSV, "json", "yaml", "name", "":
		return nil
	}

	if path, ok := strings.CutPrefix(p.form, formPath); ok {
		_, err := parseJSONPath(path)
		return err
	}

	return usagef("-o takes table, wide, csv, json, yaml, name or jsonpath=EXPRESSION, not %q", p.form)
}

// tabular reports whether the output is a human-readable table.
func (p printer) tabular() bool { return p.form == formTable || p.form == formWide }

// whole reports whether the output is the document itself, or a part of it that a path selects.
func (p printer) whole() bool { return p.form == "json" || p.form == "yaml" || p.byPath() }

func (p printer) byPath() bool { return strings.HasPrefix(p.form, formPath) }

// printList prints JSON objects in the output format. cols selects the fields for tables and CSV. For -o name, it
// prints only the first column.
func (p printer) printList(items []json.RawMessage, cols []column) error {
	items = slices.Clone(items)
	for i := range items {
		items[i] = withGroupLabels(items[i])
	}

	switch {
	case p.whole():
		// Print an empty list as [] instead of null.
		return p.printValue(append([]json.RawMessage{}, items...))
	case p.form == formCSV:
		return p.printCSV(items, cols)
	case p.form == "name":
		for _, item := range items {
			if _, err := fmt.Fprintln(p.w, field(parse(item), cols[0].Field)); err != nil {
				return err
			}
		}

		return nil
	case p.form == formWide:
		cols = withAllColumns(cols, items)
	default:
		cols = withSiteColumn(cols, items...)
	}

	rows := [][]string{{}}
	for _, col := range cols {
		rows[0] = append(rows[0], col.Title)
	}

	for _, item := range items {
		doc := parse(item)
		cells := make([]string, len(cols))
		for i, col := range cols {
			cells[i] = oneLine(readableTime(field(doc, col.Field)))
		}

		rows = append(rows, cells)
	}

	if err := p.printTable(rows, maxCellLines); err != nil {
		return err
	}

	return p.printOwnerProblems(items, cols)
}

// printOne prints one object. A table has a line for each column.
func (p printer) printOne(doc json.RawMessage, cols []column) error {
	doc = withGroupLabels(doc)
	switch {
	case p.whole():
		return p.printDocument(doc)
	case p.form == "name" || p.form == formCSV:
		return p.printList([]json.RawMessage{doc}, cols)
	case p.form == formWide:
		cols = withAllColumns(cols, []json.RawMessage{doc})
	default:
		cols = withSiteColumn(cols, doc)
	}

	var rows [][]string
	v := parse(doc)
	for _, col := range cols {
		rows = append(rows, []string{col.Title, oneLine(readableTime(field(v, col.Field)))})
	}

	if err := p.printTable(rows, 0); err != nil {
		return err
	}

	return p.printOwnerProblems([]json.RawMessage{doc}, cols)
}

// printValue prints a value as its JSON document.
func (p printer) printValue(v any) error {
	doc, err := json.Marshal(v)
	if err != nil {
		return fmt.Errorf("printing: %w", err)
	}

	return p.printDocument(doc)
}

// withSiteColumn returns cols with the column SITE if a site owns any of the objects or settings in items. The last
// column keeps its place, because only that column is wrapped.
func withSiteColumn(cols []column, items ...json.RawMessage) []column {
	isOwned := func(item json.RawMessage) bool {
		var doc struct{ UUID, Site string }
		return bytes.Contains(item, []byte(`"site"`)) && json.Unmarshal(item, &doc) == nil && doc.UUID != "" && doc.Site != ""
	}

	if len(cols) == 0 || !slices.ContainsFunc(items, isOwned) {
		return cols
	}

	return slices.Insert(slices.Clone(cols), max(len(cols)-1, 1), column{Title: "SITE", Field: "site"})
}

// withAllColumns returns cols plus a column for every other scalar field of items, for -o wide. The added columns keep
// the order of the fields in the documents.
func withAllColumns(cols []column, items []json.RawMessage) []column {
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
					cols = append(cols, column{Title: strings.ToUpper(oneLine(key)), Field: key})
				}
			}
		}
	}

	return cols
}

// printDocument prints a JSON document in the selected format: the values that a JSONPath selects, YAML with the keys
// in the same order, or by default indented JSON.
func (p printer) printDocument(doc []byte) error {
	if path, ok := strings.CutPrefix(p.form, formPath); ok {
		parsed, err := parseJSONPath(path)
		if err != nil {
			return err
		}

		return parsed.print(p.w, doc)
	}

	if p.form == "yaml" {
		v, err := ordered.Decode(doc)
		if err != nil {
			return fmt.Errorf("printing as YAML: %w", err)
		}

		enc := yaml.NewEncoder(p.w)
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
	_, err := p.w.Write(b.Bytes())
	return err
}

// listPrinter prints a list of any length like printDocument, one item at a time.
type listPrinter struct {
	w     io.Writer
	yaml  bool
	count int
}

// add prints the next item, a JSON document.
func (p *listPrinter) add(doc []byte) error {
	p.count++
	if p.yaml { // consecutive YAML lists are one list
		one := append(append([]byte{'['}, doc...), ']')
		return printer{p.w, "yaml"}.printDocument(one)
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

	_, err := p.w.Write(b.Bytes())
	return err
}

// end finishes the list.
func (p *listPrinter) end() error {
	text := "\n]\n"
	if p.count == 0 {
		text = "[]\n"
	} else if p.yaml {
		text = ""
	}

	_, err := io.WriteString(p.w, text)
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

func parse(doc json.RawMessage) any {
	dec := json.NewDecoder(bytes.NewReader(doc))
	dec.UseNumber()
	var v any
	if err := dec.Decode(&v); err != nil {
		return nil // prints empty cells; -o json shows the document
	}

	return v
}

// field returns the value at a dot-separated path in a decoded JSON document, formatted for a table cell. It returns ""
// if there is no such value.
func field(v any, path string) string {
	for name := range strings.SplitSeq(path, ".") {
		m, ok := v.(map[string]any)
		if !ok {
			return ""
		}

		v = m[name]
	}

	if labels, ok := v.(map[string]any); ok && path == "labels" {
		return labelsCell(labels)
	}

	if driver, ok := v.(map[string]any); ok && path == "driver" {
		return cell(firstOf(driver, "name", "className"))
	}

	return cell(v)
}

// cell formats a decoded JSON value for a table. A list of strings or named objects becomes names separated by commas,
// and another list of objects becomes its length. Other values except strings and null are printed as JSON.
func cell(v any) string {
	switch v := v.(type) {
	case nil:
		return ""
	case string:
		return v
	case []any:
		if events, ok := subscribedEvents(v); ok {
			return strings.Join(events, ",")
		}

		var texts []string
		objects := 0
		for _, e := range v {
			m, isObject := e.(map[string]any)
			if isObject {
				objects++
				e = firstOf(m, "name", "username", "key")
			}

			// For an element that is not an object, m is nil and adds no suffix.
			if s, ok := e.(string); ok {
				texts = append(texts, s+map[bool]string{true: " (invited)"}[m["invited"] == true])
			}
		}

		if len(texts) == len(v) {
			return strings.Join(texts, ",")
		}

		if objects > 0 {
			return fmt.Sprintf("%d items", len(v))
		}
	}

	b, err := json.Marshal(v)
	if err != nil {
		return fmt.Sprint(v)
	}

	return string(b)
}

func firstOf(m map[string]any, names ...string) any {
	for _, n := range names {
		if v, ok := m[n]; ok {
			return v
		}
	}

	return nil
}

// oneLine replaces newlines, tabs and other control characters with spaces, so that text from other users cannot
// manipulate the terminal.
func oneLine(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || (r >= 0x7f && r < 0xa0) {
			return ' '
		}

		return r
	}, s)
}

// documentsOf returns values as JSON, for printList.
func documentsOf[T any](values []T) []json.RawMessage {
	docs := make([]json.RawMessage, len(values))
	for i, v := range values {
		docs[i] = model.ToJSON(v)
	}

	return docs
}

// printStructs is printList for values that are not encoded yet.
func printStructs[T any](s *session, list []T, cols []column) error {
	return s.printList(documentsOf(list), cols)
}

// printOwnerProblems explains below a table why some of its objects have stopped, because a column would cut that off.
func (p printer) printOwnerProblems(items []json.RawMessage, cols []column) error {
	if !slices.ContainsFunc(cols, func(col column) bool { return col.Field == "owner" }) {
		return nil
	}

	for _, item := range items {
		doc := parse(item)
		problem := cmp.Or(field(doc, "ownerProblem"), field(doc, "problem"))
		if problem == "" {
			continue
		}

		if _, err := fmt.Fprintln(p.w, oneLine("warning: "+field(doc, cols[0].Field)+": "+problem)); err != nil {
			return err
		}
	}

	return nil
}
