package sitedir

import (
	"encoding/json"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/typo"
	"github.com/muster-hq/muster/library"
)

// The tags of a site.
const (
	tagFile    = "!file"
	tagText    = "!text"
	tagEnv     = "!env"
	tagSetting = "!setting"
	tagHosts   = "!hosts"
	tagSealed  = "!sealed"
)

func allTags() []string { return []string{tagFile, tagText, tagEnv, tagSetting, tagHosts, tagSealed} }

// shape describes the values that are allowed at one place in a site. Shapes are derived from the model's types, and
// drive validation, export and the JSON Schema.
type shape struct {
	kind     string // as JSON Schema names it; "" for any value
	doc      string
	enum     []string
	keys     []string
	fields   map[string]*shape
	item     *shape   // shape of a list's items, or of a map's values
	or       *shape   // another kind of value that is allowed
	tags     []string // YAML tags that the value may have
	template bool     // a template string may replace the value
}

func (s *shape) set(key string, value *shape) {
	if s.fields[key] == nil {
		s.keys = append(s.keys, key)
	}

	s.fields[key] = value
}

func (s *shape) remove(key string) {
	delete(s.fields, key)
	s.keys = slices.DeleteFunc(s.keys, func(k string) bool { return k == key })
}

// shapeOf derives a shape, which describes the values allowed at one place in a site's YAML, from a Go type of the
// model. It includes only the fields that clients may write. template is set inside applications, where a template
// string may replace any value.
func shapeOf(t reflect.Type, template bool) *shape {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	s := &shape{kind: spec.KindOf(t), template: template}

	// These types have a second form in JSON.
	switch {
	case t == reflect.TypeFor[model.Risky]():
		s.or = &shape{kind: "boolean"}
	case t == reflect.TypeFor[model.LooseBool]():
		s.or = &shape{kind: "string"}
	}

	if s.kind == "array" || t.Kind() == reflect.Map {
		s.item = shapeOf(t.Elem(), template)
	} else if s.kind == "object" {
		s.fields = map[string]*shape{}
		for _, f := range spec.WritableFields(t) {
			field := shapeOf(f.Type, template)
			field.doc = f.Doc
			field.enum = f.Values

			// These are strings because they can be percentages, but YAML reads a plain count as a number.
			if f.Name == "batch" || f.Name == "maxHosts" {
				field.or = &shape{kind: "integer"}
			}

			// A webhook's header or parameter may take its secret value from a file or an environment variable.
			if t == reflect.TypeFor[model.Pair]() && f.Name == "value" {
				field.tags = []string{tagFile, tagEnv}
			}

			s.set(f.Name, field)
		}
	}

	return s
}

// objectShape returns the keys and values that are allowed for an object of type t in a site's YAML files. Unlike the
// API's document, it has no computed fields, its settings are a map, and its children are nested in it by name.
func objectShape(t model.Type) *shape {
	s := shapeOf(reflect.TypeOf(t.New()), t.Name == "application")

	// A template may replace an application's fields, but not the application itself.
	s.template = false
	for _, key := range t.Computed {
		s.remove(key)
	}

	for _, key := range t.Secrets {
		if field := s.fields[key]; field != nil { // others are parts of a field
			field.tags = []string{tagFile, tagEnv}
		}
	}

	if t.Settings {
		s.set("settings", &shape{
			kind: "object",
			doc:  "Settings by key.",
			item: &shape{
				tags: allTags(),
				doc: "Any value, or !hosts SELECTOR, !sealed TEXT, !file PATH, !text PATH, !env NAME, or !setting with " +
					"fields like generate and schema.",
			},
		})
	}

	if isProcedure(t) {
		s.simplifyProcedure()
	}

	if isRenamable(t) {
		s.set(keyRenamedFrom, &shape{
			kind: "string",
			doc:  "The earlier name. The " + t.Title + " is renamed instead of being deleted and created again.",
		})
	}

	// The API calls a role's selector "q", and a site calls it "hosts".
	if t.Name == "role" {
		s.set("hosts", s.fields["q"])
		s.remove("q")
	}

	for _, child := range archive.NewLayout().Children(t) {
		childShape := objectShape(child)
		switch {
		// Hosts are listed at the top of the site instead of in their environments.
		case child.Name == "host":
		case child.Single:
			childShape.remove(child.NameField)
			childShape.set("name", &shape{kind: "string"})
			childShape.or = &shape{kind: "string"}
			childShape.doc = "The name of its " + child.NameField + ", or an object with name and settings."
			s.set(child.Path, childShape)
		// A host's applications are a map with settings, or just a list of names.
		case child.Owner == "host":
			s.set(child.Path, &shape{
				kind: "object",
				item: childShape,
				or:   &shape{kind: "array", item: &shape{kind: "string"}},
				doc:  "Applications of this host alone.",
			})
		default:
			s.set(child.Path, &shape{kind: "object", item: childShape, doc: "Each " + child.Title + " by its name."})
		}
	}

	return s
}

// siteShape returns the shape of muster.yaml.
func siteShape() *shape {
	host, _ := model.TypeNamed("host")
	s := objectShape(archive.NewLayout().Organization())
	s.remove("name")
	s.set("site", &shape{kind: "string", doc: "Name of the site, which owns what it declares. Only that is pruned."})
	s.set("organization", &shape{kind: "string", doc: "Name of the organization."})
	s.set("library", &shape{
		kind: "array",
		item: &shape{kind: "string"},
		doc:  "Applications of the library: " + strings.Join(library.Names(), ", ") + ".",
	})

	s.set("hosts", &shape{
		kind: "object",
		item: objectShape(host),
		doc:  "Hosts that need something of their own, by ENVIRONMENT/HOST.",
	})

	return s
}

// settingShape returns the shape of what follows !setting.
func settingShape() *shape {
	s := shapeOf(reflect.TypeFor[model.Setting](), false)
	s.remove("key")
	s.fields["value"].tags = []string{tagFile, tagText, tagEnv}
	return s
}

// check reports where a value does not have a shape. place is its path, for messages.
func (m *mistakes) check(n *node, s *shape, place string) {
	label := strings.TrimPrefix(place+": ", ": ")
	if s.or != nil && s.or.kind == n.kind {
		s = s.or
	}

	switch {
	case n.tag != "":
		m.checkTag(n, s, place)
	case n.kind == "null", s.template && strings.Contains(n.text(), "${"):
	case s.kind != "" && s.kind != n.kind && (s.kind != "number" || n.kind != "integer"):
		m.add(n, "%sthis must be %s, not %s: %s", label, kindName(s.kind), kindName(n.kind), proposal(s, n))
	case s.enum != nil && n.text() != "" && !slices.ContainsFunc(s.enum, func(v string) bool {
		return strings.EqualFold(v, n.text())
	}):
		m.add(n, "%s%.40q is not allowed: %s", label, n.text(), choose(n.text(), s.enum))
	default:
		m.checkParts(n, s, place)
	}
}

func (m *mistakes) checkParts(n *node, s *shape, place string) {
	item := s.item
	if item == nil {
		item = &shape{}
	}

	for i, child := range n.items {
		m.check(child, item, place+"["+strconv.Itoa(i)+"]")
	}

	for _, key := range n.keys {
		switch inner := strings.TrimPrefix(place+"."+key, "."); {
		case s.fields == nil:
			m.check(n.fields[key], item, inner)
		case s.fields[key] != nil:
			m.check(n.fields[key], s.fields[key], inner)
		case typo.Nearest(key, s.keys) != "":
			m.add(n.fields[key], "%s: unknown key: %s", inner, choose(key, s.keys))
		default:
			m.add(n.fields[key], "%s: unknown key: check its indentation, or %s", inner, choose(key, s.keys))
		}
	}
}

func (m *mistakes) checkTag(n *node, s *shape, place string) {
	known := allTags()
	switch {
	case !slices.Contains(known, n.tag):
		m.add(n, "%s: unknown tag %.40s: %s", place, n.tag, choose(n.tag, known))
	case !slices.Contains(s.tags, n.tag):
		m.add(n, "%s: %s cannot stand here: make it the whole value of a setting of its own", place, n.tag)
	case n.tag == tagSetting:
		plain := *n
		plain.tag = ""
		m.check(&plain, settingShape(), place)
	case n.text() == "":
		m.add(n, "%s: %s must be followed by a string", place, n.tag)
	}
}

// choose proposes the word that was meant, or all.
func choose(word string, known []string) string {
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
func proposal(s *shape, n *node) string {
	switch {
	case s.kind == "array":
		return `write [a, b], or begin each item with "- "`
	case s.kind == "object" && s.fields != nil:
		return "write KEY: VALUE below it, indented, with keys from " + strings.Join(s.keys, ", ")
	case s.kind == "object":
		return `write NAME: VALUE for each, indented and without "- "`
	case s.kind == "string" && n.scalar != nil:
		return "put it in quotes"
	case s.kind == "string":
		return "write one value, in quotes if it begins with [ or {"
	}

	return "write one, without quotes"
}

// Schema returns the JSON Schema for a file of a site. The argument is "site" for muster.yaml, a type name such as
// "role" for a file with one object, or a top-level key such as "roles" for a file that holds that key's value. Any
// other name is an Invalid error.
//
// A site is a directory of YAML files that describes an organization.
func Schema(of string) ([]byte, error) {
	site := siteShape()
	shapes := map[string]*shape{"site": site}
	names := []string{"site"}
	for _, key := range site.keys {
		if site.fields[key].kind == "object" {
			shapes[key] = site.fields[key]
			names = append(names, key)
		}
	}

	for _, t := range archive.NewLayout().Children(archive.NewLayout().Organization()) {
		shapes[t.Name] = objectShape(t)
		names = append(names, t.Name)
	}

	if shapes[of] == nil {
		return nil, model.Errorf(model.Invalid, "there is no schema %.40q: %s", of, choose(of, names))
	}

	schema := shapes[of].schema()
	schema["$schema"] = "http://json-schema.org/draft-07/schema#"
	b, err := json.MarshalIndent(schema, "", " ")
	return append(b, '\n'), err
}

// schema converts the shape to a JSON Schema. Alternative forms of a value, including a template string, are combined
// with anyOf.
func (s *shape) schema() map[string]any {
	out := map[string]any{}
	if s.kind != "" {
		out["type"] = []string{s.kind, "null"}
	}

	if s.enum != nil {
		out["enum"] = s.enum
	}

	switch {
	case s.fields != nil:
		properties := map[string]any{}
		for key, field := range s.fields {
			properties[key] = field.schema()
		}

		out["properties"] = properties
		out["additionalProperties"] = false
	case s.kind == "object":
		out["additionalProperties"] = s.item.schema()
	case s.kind == "array":
		out["items"] = s.item.schema()
	}

	forms := []any{out}
	if s.or != nil {
		forms = append(forms, s.or.schema())
	}

	// A field that accepts any value or any string already accepts a template.
	if s.template && s.kind != "" && (s.kind != "string" || s.enum != nil) {
		forms = append(forms, map[string]any{"type": "string", "pattern": `\$\{`})
	}

	if len(forms) > 1 {
		out = map[string]any{"anyOf": forms}
	}

	if s.doc != "" {
		out["description"] = s.doc
	}

	return out
}
