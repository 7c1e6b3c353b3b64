package model

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"maps"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/typo"
)

// part is one resource, tree or handler of an application, together with its position. It lets validation and expansion
// treat all of these types alike.
type part struct {
	list  string // the field of the application
	index int
	value preserver // points into the list
}

// parts returns the resources, trees and handlers of an application. The handlers come last.
func (a *Application) parts() []part {
	var out []part
	for _, f := range fieldsOf(nil, reflect.ValueOf(a).Elem()) {
		for i := 0; f.value.Kind() == reflect.Slice && i < f.value.Len(); i++ {
			if v, ok := f.value.Index(i).Addr().Interface().(preserver); ok && isPart(v) {
				out = append(out, part{f.name, i, v})
			}
		}
	}

	return out
}

// isPart reports whether any field of a document may be a template.
func isPart(v any) bool {
	switch v.(type) {
	case declared, *Tree, *Handler:
		return true
	}

	return false
}

// place returns the part's position for error messages, such as "files[2]".
func (p part) place() string { return ItemPath(p.list, p.index) }

// ItemPath returns the path of an item in one of a document's lists, such as "files[2]".
func ItemPath(list string, index int) string { return fmt.Sprintf("%s[%d]", list, index) }

func (p part) name() string { return reflect.ValueOf(p.value).Elem().FieldByName("Name").String() }

// label returns the part's name for error messages, such as "file site".
func (p part) label() string {
	switch v := p.value.(type) {
	case *Entry:
		return resourcetype.Noun(v.Type) + " " + v.Name
	case Resource:
		return resourcetype.Noun(v.Ref().Type) + " " + v.Ref().Name
	case *Tree:
		return "tree " + v.Name
	}

	return "handler " + cmp.Or(p.name(), fmt.Sprint(p.index+1))
}

// address returns the address, such as "file://NAME", by which handlers would refer to the part if it had the given
// name.
func (p part) address(name string) string {
	if e, ok := p.value.(*Entry); ok {
		return "resource://" + e.Type + "/" + name
	}

	return strings.TrimSuffix(p.list, "s") + "://" + name
}

// declaration returns the part's "when" and "each" fields.
func (p part) declaration() Declaration {
	switch v := p.value.(type) {
	case *Tree:
		return Declaration{When: v.When}
	case *Handler:
		return Declaration{When: v.When}
	}

	return *p.value.(declared).declaration()
}

// fields returns the part as decoded JSON.
func (p part) fields() map[string]any {
	fields, _ := resourcetype.ParseObject(ToJSON(preservedMap(p.value, nil))) // it is an object
	return fields
}

// expands reports whether Expand evaluates the templates in the named field. It is false for attributes, although
// Expand does evaluate the attributes that identify an entry.
func (p part) expands(field string) bool {
	if e, ok := p.value.(*Entry); ok && e.Verbatim {
		return false
	}

	if field == "name" {
		return !slices.Contains([]string{"files", "resources", "trees", "handlers"}, p.list)
	}

	return !slices.Contains([]string{"when", "each", "collection", "attributes", "content", "template", "delimiter"},
		field)
}

// templates returns the templates that Expand evaluates for the part, sorted by field. They include "when", "each", and
// the attributes that identify an entry, but not file contents or other attributes.
func (p part) templates() (out []FieldTemplate) {
	fields := p.fields()
	add := func(field string, value any) {
		for _, text := range templatesIn(value) {
			out = append(out, FieldTemplate{p.place() + "." + field, text})
		}
	}

	for _, field := range slices.Sorted(maps.Keys(fields)) {
		if p.expands(field) || field == "when" || field == "each" {
			add(field, fields[field])
		}
	}

	if e, ok := p.value.(*Entry); ok {
		given := e.attributes()
		for _, name := range e.templatedIDs() {
			add("attributes."+name, given[name])
		}
	}

	return out
}

// templatedIDs returns the attributes that identify an entry and contain templates.
func (e *Entry) templatedIDs() (names []string) {
	d, _ := resourcetype.Get(e.Type)
	for _, t := range e.Templates() {
		if d.IsID(t.Attribute) {
			names = append(names, t.Attribute)
		}
	}

	return slices.Compact(names)
}

func templatesIn(value any) (out []string) {
	resourcetype.MapTexts(value, func(text string) any {
		if resourcetype.IsTemplate(text) {
			out = append(out, text)
		}

		return nil
	})

	return out
}

// TemplatesIn returns the strings of a JSON value that are templates.
func TemplatesIn(value json.RawMessage) []string {
	var decoded any
	if !bytes.ContainsAny(value, `$<\`) || json.Unmarshal(value, &decoded) != nil {
		return nil
	}

	return templatesIn(decoded)
}

// FieldTemplate is a string of a document that is a template.
type FieldTemplate struct {
	Place string // such as files[1].path
	Text  string
}

// FieldTemplates returns the templates that Expand evaluates.
func (a *Application) FieldTemplates() (out []FieldTemplate) {
	for _, p := range a.parts() {
		out = append(out, p.templates()...)
	}

	for _, text := range TemplatesIn(ToJSON(a.Risky)) {
		out = append(out, FieldTemplate{"risky", text})
	}

	return append(out, a.requirementTemplates()...)
}

// FieldTemplatesOf returns the templates that Expand evaluates for one resource.
func FieldTemplatesOf(r Resource) []FieldTemplate {
	v, ok := r.(preserver)
	if !ok {
		return nil
	}

	return part{list: cmp.Or(ListOf(r.Ref().Type), "resources"), value: v}.templates()
}

// IsTemplate reports whether an application has to be expanded for each host.
func (a *Application) IsTemplate() bool { return !a.Behavior.Literal && !a.expanded }

// HasComputedDefault reports whether the default of one of the parameters of k is a template.
func HasComputedDefault(k TemplatedRow, p *Parameter) bool {
	app, ok := k.(*ApplicationRow)
	return ok && app.Document.IsTemplate() && len(TemplatesIn(p.Value)) > 0
}

// untypedField returns the name of the first field of v that holds a template instead of a value of the field's type,
// such as "${uid}" for a number, or "" if there is none. The decoder keeps such templates among the preserved fields.
func untypedField(v preserver) string {
	kept := v.preservedFields().fields
	if len(kept) == 0 {
		return ""
	}

	for _, f := range fieldsOf(nil, reflect.ValueOf(v).Elem()) {
		if f.value.IsZero() && len(TemplatesIn(kept[f.name])) > 0 {
			return f.name
		}
	}

	return ""
}

// PartFields yields the path of each resource, tree and handler, such as "files[2]", with the names of the fields that
// it sets.
func (a *Application) PartFields() iter.Seq2[string, []string] {
	return func(yield func(string, []string) bool) {
		for _, p := range a.parts() {
			if !yield(p.place(), slices.Sorted(maps.Keys(declaredFields(p.value)))) {
				return
			}
		}
	}
}

// validateTemplate validates an application before it is expanded for a
// host. It checks everything that doesn't depend on a host: unknown fields, parameters, fields without templates, and
// the resources that handlers refer to.
func (a *Application) validateTemplate(c *checker) {
	c.unknownFields("", reflect.ValueOf(a).Elem())

	// These options can be checked now only if the risky field contains no template.
	if len(TemplatesIn(ToJSON(a.Risky))) == 0 {
		c.handling("application", a.Name, a.Handling)
	}

	c.parameters(a.Parameters)

	// The parts are the declared resources, trees and handlers. Collect the addresses that handlers may refer to. An
	// address without a name, such as "service://", is a wildcard.
	parts := a.parts()
	addresses := map[string]bool{}
	for _, p := range parts {
		addresses[p.address(p.name())] = true
		if resourcetype.IsTemplate(p.name()) {
			addresses[p.address("")] = true // it may have any name
		}
	}

	for _, p := range parts {
		c.declaration(p)
		if h, ok := p.value.(*Handler); ok {
			a.validateDeclaredHandler(c, p, h, addresses)
			continue
		}

		var own checker // resources may share a path if their conditions exclude each other
		own.declaredPart(p)
		for i, message := range own.messages {
			c.failAt(joinPath(p.place(), own.paths[i]), "%s", message)
		}
	}
}

// unknownFields reports every unknown field in the struct doc and, recursively, in the structs that it contains. prefix
// is the path to doc for error messages, such as "files[0].". It relies on the decoder, which preserves unknown fields.
func (c *checker) unknownFields(prefix string, doc reflect.Value) {
	v, ok := doc.Addr().Interface().(preserver)
	if _, isEntry := v.(*Entry); !ok || isEntry { // Entry.checkFields has a better message
		return
	}

	var known []string
	for _, f := range fieldsOf(nil, doc) {
		known = append(known, f.name)
		switch value := reflect.Indirect(f.value); {
		case value.Kind() == reflect.Struct:
			c.unknownFields(prefix+f.name+".", value)
		case value.Kind() == reflect.Slice && value.Type().Elem().Kind() == reflect.Struct:
			for i := range value.Len() {
				c.unknownFields(fmt.Sprintf("%s%s[%d].", prefix, f.name, i), value.Index(i))
			}
		}
	}

	// The preserved fields also include known fields that are empty or hold a template.
	for _, name := range slices.Sorted(maps.Keys(v.preservedFields().fields)) {
		if !slices.Contains(known, name) && !isComodITField(doc.Type(), name) {
			c.failUnknownField(prefix, name, known)
		}
	}
}

// failUnknownField reports an unknown field, and suggests a similar known field or else lists them all.
func (c *checker) failUnknownField(prefix, name string, known []string) {
	name = fmt.Sprintf("%.40s", name)
	if near := typo.Nearest(name, known); near != "" {
		c.failField(prefix+name, "unknown field: did you mean %q?", near)
	} else {
		c.failField(prefix+name, "unknown field: use one of %s", strings.Join(known, ", "))
	}
}

// declaration validates the "when" and "each" fields of a declared resource, tree or handler, and checks that its name
// is compatible with them. "when" is a condition, and "each" repeats the declaration for every item of a list.
func (c *checker) declaration(p part) {
	d := p.declaration()
	isTemplate := func(value json.RawMessage) bool { return value[0] == '"' && len(TemplatesIn(value)) > 0 }
	if len(d.When) > 0 && !isTemplate(d.When) && string(d.When) != "true" && string(d.When) != "false" {
		c.failField(p.place()+".when", `write true, false, or an expression such as "${port > 0}"`)
	}

	if len(d.Each) > 0 && !isTemplate(d.Each) && d.Each[0] != '[' && d.Each[0] != '{' {
		c.failField(p.place()+".each", `write a list, an object, or an expression such as "${sites}"`)
	}

	name := p.name()
	switch {
	case p.list == "handlers" && name == "", p.expands("name") && resourcetype.IsTemplate(name):
		// The handler has no name, or the name may be a template, as for a package, and is checked once it has been evaluated
		// for a host.
	case resourcetype.IsTemplate(name):
		c.failField(p.place()+".name",
			"this name cannot be a template: write a plain one; each adds the key of the item to it")
		// With "each", files, directories and generic resources are named NAME[KEY] automatically. Other kinds are not, so a
		// fixed name would be the same for every item.
	case len(d.Each) > 0 && !hasInstances(p):
		c.failField(p.place()+".name", `with each, the name must depend on the item: write "${item}" or "${item.name}"`)
	case strings.ContainsAny(name, "[]"):
		c.failField(p.place()+".name", "brackets are reserved for the instances of each: remove them")
	case !p.expands("name") || p.list == "directories" || len(d.When) == 0:
		// Only conditional packages, services, accounts and repositories may repeat a name, because their conditions may
		// exclude each other.
		c.unique(p.place()+".name", "name", p.address(name))
	}
}

// hasInstances reports whether "each" names the part's instances NAME[KEY]. Other parts, such as packages, have to use
// the item in a templated name instead.
func hasInstances(p part) bool {
	return p.list == "files" || p.list == "resources" || (p.list == "directories" && !resourcetype.IsTemplate(p.name()))
}

// declaredPart validates a resource or tree before its templates are evaluated for a host (expansion), as far as that
// is possible. It works on a copy in which each templated field is removed or, if the field is required, replaced with
// a valid placeholder. The real values are validated for each host after expansion.
func (c *checker) declaredPart(p part) {
	fields := p.fields()
	for field, value := range fields {
		if p.expands(field) && len(templatesIn(value)) > 0 {
			// The lookup yields nil for all other fields, which removes their values.
			fields[field] = map[string]any{
				"name":     "name",
				"path":     "/path",
				"location": "https://example.org/ stable main",
			}[field]
		}
	}

	v, err := decodePart(p, fields)
	if err != nil {
		c.failAt(FieldAtFault(err), "%s: %v", p.place(), err)
		return
	}

	// The full validation of an entry needs its ID, which isn't known yet if it is a template.
	if e, ok := v.(*Entry); ok && len(e.templatedIDs()) > 0 {
		c.checkAt("name", CheckName("resource", e.Name))
		if err := e.checkShape(); err != nil {
			c.failAt(FieldAtFault(err), "%s: %v", e.Label(), err)
		}

		return
	}

	switch v := v.(type) {
	case Resource:
		v.validate(c)
		c.handling(v.Ref().Type, v.Ref().Name, v.Handled())
	case *Tree:
		v.validate(c)
		c.handling("tree", v.Name, v.Handling)
	}
}

// decodePart decodes fields into a new value of the type of a part.
func decodePart(p part, fields map[string]any) (preserver, error) {
	maps.DeleteFunc(fields, func(_ string, value any) bool { return value == nil })
	v := reflect.New(reflect.TypeOf(p.value).Elem()).Interface().(preserver)
	if err := decode(ToJSON(fields), v); err != nil {
		return nil, err
	}

	if field := untypedField(v); field != "" {
		return nil, &fieldError{field, errors.New("gives a string, which this field cannot be")}
	}

	return v, nil
}

// validateDeclaredHandler validates a handler (a reaction to changes) before the application's templates are evaluated
// for a host, which is called expansion. Each trigger must be a parameter, _install, _uninstall or a resource that may
// exist, and each action must have a target that may exist. addresses is the set of declared addresses that
// validateTemplate builds.
func (a *Application) validateDeclaredHandler(c *checker, p part, h *Handler, addresses map[string]bool) {
	// exists reports whether the address might name a resource on some host. The files in a tree may be uploaded later.
	exists := func(address string) bool {
		kind, name, _ := strings.Cut(address, "://")
		tree, inTree := TreeOf(name)
		return resourcetype.IsTemplate(address) || addresses[address] || addresses[kind+"://"] ||
			(kind == "file" && inTree && addresses["tree://"+tree])
	}

	for _, on := range h.On {
		kind, _, _ := strings.Cut(on, "://")
		watched := slices.Contains([]string{"file", "tree", "resource", "package"}, kind) || resourcetype.IsTemplate(kind)
		isResource := watched && exists(on)
		isLifecycleEvent := on == "_install" || on == "_uninstall"
		if !isResource && !isLifecycleEvent && a.Parameter(on) == nil {
			c.failField(p.place()+".on",
				"%.80q is not a parameter or resource: write a key, _install, _uninstall, file://NAME, "+
					"tree://NAME, package://NAME or resource://COLLECTION/NAME", on)
		}
	}

	for i, do := range h.Do {
		label := fmt.Sprintf("%s.do[%d]", p.place(), i)

		// Validate the action now if its target can't exist, or if no template affects it. Any other action is validated
		// after expansion.
		isLiteral := len(TemplatesIn(ToJSON([]string{do.Action, do.Resource}))) == 0
		if !exists(do.Resource) || (isLiteral && addresses[do.Resource]) {
			c.within(label, func() { a.validateAction(c, label, do) })
		}
	}

	if len(TemplatesIn(ToJSON(h.Risky))) == 0 {
		c.within(p.place(), func() { c.risky(p.place(), h.Risky) })
	}
}

// MayHaveService reports whether the application could have the named service on some host, because it declares the
// service or one whose name is a template.
func (a *Application) MayHaveService(name string) bool {
	return slices.ContainsFunc(a.Services, func(s Service) bool {
		return s.Name == name || (a.IsTemplate() && resourcetype.IsTemplate(s.Name))
	})
}

// IsPlain reports whether a resource in an application is identical on all hosts that have it: it has no "each"
// field, and no field other than "when" is a template. It returns false for nil.
func IsPlain(r Resource) bool {
	d, ok := r.(declared)
	return ok && len(d.declaration().Each) == 0 &&
		!slices.ContainsFunc(FieldTemplatesOf(r), func(t FieldTemplate) bool { return !strings.HasSuffix(t.Place, ".when") })
}

// IsConditional reports whether a resource in an application has a "when" condition.
func IsConditional(r Resource) bool {
	d, ok := r.(declared)
	return ok && len(d.declaration().When) > 0
}
