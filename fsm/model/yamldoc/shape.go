package yamldoc

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/typo"
)

// Shape describes the values that are allowed at one place in a document. It drives validation, export and the JSON
// Schema.
type Shape struct {
	Kind   string // as JSON Schema names it; "" for any value
	Doc    string
	Enum   []string
	Keys   []string          // the fields that errors suggest, in the order in which they are printed
	Fields map[string]*Shape // nil for a map with any keys
	Item   *Shape            // shape of a list's items, or of a map's values
	Or     *Shape            // another kind of value that is allowed
	Tags   []string          // YAML tags that the value may have
	// InnerTags are the tags that may appear at any depth within a value whose parts have no shape.
	InnerTags []string

	Template  bool // a template string may replace the value
	Unquoted  bool // a number or boolean is accepted for a string, and keeps its spelling
	Optional  bool // an empty value, such as false or 0, differs from no value
	Unchecked bool // Check skips the value, because its reader checks it

	Advice   string            // what to write instead of a value of the wrong kind
	Synonyms map[string]string // the right field for keys that people guess
	Hints    map[string]string // what to do instead, for keys of other tools that have no such field
}

// SecretTags returns the tags with which a site reads a secret from outside its YAML.
func SecretTags() []string { return []string{"!file", "!jsonfile", "!env", "!sops"} }

// Set replaces a field, or adds it at the end.
func (s *Shape) Set(key string, value *Shape) {
	if s.Fields[key] == nil {
		s.Keys = append(s.Keys, key)
	}

	s.Fields[key] = value
}

// Remove removes a field.
func (s *Shape) Remove(key string) {
	delete(s.Fields, key)
	s.Keys = slices.DeleteFunc(s.Keys, func(k string) bool { return k == key })
}

// takesAsString reports whether n is a number or boolean that stands for a string here.
func (s *Shape) takesAsString(n *Node) bool {
	return s.Unquoted && slices.Contains([]string{"integer", "number", "boolean"}, n.Kind)
}

// Check reports where a value does not have a shape. place is its path, for messages. Where the shape accepts an
// unquoted string, Check turns numbers and booleans in n into strings.
func (m *Mistakes) Check(n *Node, s *Shape, place string) {
	label := strings.TrimPrefix(place+": ", ": ")
	if s.Or != nil && (s.Or.Kind == n.Kind || s.Or.takesAsString(n)) {
		s = s.Or
	}

	if s.takesAsString(n) {
		n.Kind = "string"
		n.Scalar = n.spelling
		n.problem = nil
	}

	hasKind := s.Kind == "" || s.Kind == n.Kind || (s.Kind == "number" && n.Kind == "integer")
	isText := func(allowed string) bool { return strings.EqualFold(allowed, n.Text()) }
	switch {
	case s.Unchecked:
	case n.problem != nil:
		m.Add(n, "%v", n.problem)
	case n.Tag != "" && m.CheckTag != nil:
		m.CheckTag(n, s, place)
	case n.Tag != "":
		m.Add(n, "%sonly a site has tags like !env: write the value itself, and quote it if it starts with !", label)
	case n.Kind == "null", s.Template && resourcetype.IsTemplate(n.Text()):
	case !hasKind:
		m.Add(n, "%sthis must be %s, not %s: %s", label, kindName(s.Kind), kindName(n.Kind), proposal(s, n))
	case s.Enum != nil && n.Text() != "" && !slices.ContainsFunc(s.Enum, isText):
		m.Add(n, "%s%.40q is not allowed: %s", label, n.Text(), Choose(n.Text(), s.Enum))
	default:
		m.checkParts(n, s, place)
	}
}

func (m *Mistakes) checkParts(n *Node, s *Shape, place string) {
	// The path is built for every value below n, so neither it nor a key may be copied in full.
	place = place[:min(len(place), 400)]
	item := cmp.Or(s.Item, &Shape{Tags: s.InnerTags, InnerTags: s.InnerTags})
	for i, child := range n.Items {
		m.Check(child, item, place+"["+strconv.Itoa(i)+"]")
	}

	for _, key := range n.Keys {
		inner := strings.TrimPrefix(place+"."+key[:min(len(key), 80)], ".")
		switch {
		case s.Fields == nil:
			m.Check(n.Fields[key], item, inner)
		case s.Fields[key] != nil:
			m.Check(n.Fields[key], s.Fields[key], inner)
		case m.hasEnough():
			m.count++ // searching for a similar key is slow, and nobody would see the result
		default:
			m.Add(n.Fields[key], "%s: unknown key: %s", inner, s.suggestKey(key))
		}
	}
}

// suggestKey says what to write instead of an unknown key.
func (s *Shape) suggestKey(key string) string {
	if meant := s.Synonyms[key]; meant != "" {
		return `did you mean "` + meant + `"?`
	}

	if hint := s.Hints[key]; hint != "" {
		return hint
	}

	choice := Choose(key, s.Keys)
	if strings.HasSuffix(choice, "?") {
		return choice
	}

	return "check its indentation, or " + choice
}

// Choose proposes the word that was meant, or else all known words.
func Choose(word string, known []string) string {
	if near := typo.Nearest(word[:min(len(word), 80)], known); near != "" {
		return `did you mean "` + near + `"?`
	}

	return "use one of " + strings.Join(known, ", ")
}

func kindName(kind string) string {
	return map[string]string{
		"string":  "a string",
		"boolean": "true or false",
		"integer": "a whole number",
		"number":  "a number",
		"array":   "a list",
		"object":  "an object",
	}[kind]
}

// proposal says how to write a value of the right kind.
func proposal(s *Shape, n *Node) string {
	switch {
	case s.Advice != "":
		return s.Advice
	case s.Kind == "boolean" && slices.Contains([]string{"yes", "no", "on", "off"}, strings.ToLower(n.Text())):
		return "write true or false, because " + n.Text() + " is a string"
	case s.Kind == "array":
		return `write [a, b], or begin each item with "- "`
	case s.Kind == "object" && s.Fields != nil:
		return "write KEY: VALUE below it, indented, with keys from " + strings.Join(s.Keys, ", ")
	case s.Kind == "object":
		return `write NAME: VALUE for each, indented and without "- "`
	case s.Kind == "string" && n.Scalar != nil:
		return "put it in quotes"
	case s.Kind == "string":
		return "write one value, in quotes if it begins with [ or {"
	}

	return "write one, without quotes"
}

// Schema converts the shape to a JSON Schema. Alternative forms of a value, including a template string, are combined
// with anyOf.
func (s *Shape) Schema() map[string]any {
	out := map[string]any{}
	if s.Unquoted {
		out["type"] = []string{s.Kind, "number", "boolean", "null"}
	} else if s.Kind != "" {
		out["type"] = []string{s.Kind, "null"}
	}

	if s.Enum != nil {
		out["enum"] = s.Enum
	}

	switch {
	case s.Fields != nil:
		properties := map[string]any{}
		for key, field := range s.Fields {
			properties[key] = field.Schema()
		}

		out["properties"] = properties
		out["additionalProperties"] = false
	case s.Kind == "object":
		out["additionalProperties"] = s.Item.Schema()
	case s.Kind == "array":
		out["items"] = s.Item.Schema()
	}

	forms := []any{out}
	if s.Or != nil {
		forms = append(forms, s.Or.Schema())
	}

	// A field that accepts any value or any string already accepts a template.
	if s.Template && s.Kind != "" && (s.Kind != "string" || s.Enum != nil) {
		forms = append(forms, map[string]any{"type": "string", "pattern": `\$\{|<[#@]`})
	}

	if len(forms) > 1 {
		out = map[string]any{"anyOf": forms}
	}

	if s.Doc != "" {
		out["description"] = s.Doc
	}

	return out
}
