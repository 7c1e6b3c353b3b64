package appyaml

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Options are the options of Expand and Read.
type Options struct {
	// Name is the application's name, unless the YAML has one.
	Name string
	// ReadSource returns a file in the application's directory, and its path for messages. name is a clean, relative path
	// with slashes. If ReadSource is nil, the application has no directory, and "source" is a mistake.
	ReadSource func(name string) (file string, content []byte, err error)

	// MaxNodes lowers the limit that Read puts on the size of the YAML, with its aliases resolved.
	MaxNodes int

	// Place is the application's path within a larger document, for messages.
	Place string
	// Extra has the shapes of additional top-level keys, which Expand checks and keeps.
	Extra map[string]*yamldoc.Shape
}

// sharedShape is built once, because that takes longer than expanding most applications.
var sharedShape = sync.OnceValue(Shape)

// Expand checks an application's YAML and replaces its short forms, so that app becomes the API's document. Every node
// that it adds has the position of what the user wrote. It records mistakes in m, and app is unusable if there are any.
func Expand(m *yamldoc.Mistakes, app *yamldoc.Node, opts Options) {
	x := expander{Mistakes: m, Options: opts, app: app, derived: map[*yamldoc.Node]bool{}}
	behavior, err := appformat.FromYAML(app)
	if err != nil {
		x.fail(app.Get(appformat.Key), appformat.Key, "%v", err)
		return
	}

	// A literal application has no short forms.
	shape := new(*sharedShape())
	shape.Keys = slices.Clone(shape.Keys)
	shape.Fields = maps.Clone(shape.Fields)
	if behavior.Literal {
		shape = documentShape()
	}

	for _, key := range slices.Sorted(maps.Keys(opts.Extra)) {
		shape.Set(key, opts.Extra[key])
	}

	before := m.Count()
	m.Check(app, shape, opts.Place)
	if m.Count() > before {
		return
	}

	if app.Get("name") == nil && opts.Name != "" {
		app.Set("name", app.NewScalar(opts.Name))
	}

	if behavior.Literal {
		return
	}

	for _, key := range app.Keys {
		x.expandScripts(app.Fields[key], shape.Fields[key], key)
	}

	x.expandStrings()
	if m.Count() > before {
		return
	}

	x.expandDefaults()
	x.expandServices()
	x.expandSources()
	x.expandResourceTypes()
	x.expandNames()
	x.expandNotify()
}

// expander holds the state of one call of Expand.
type expander struct {
	*yamldoc.Mistakes
	Options
	app     *yamldoc.Node
	derived map[*yamldoc.Node]bool // the resources whose names were derived
}

// fail records a mistake in the value at a path within the application.
func (x *expander) fail(n *yamldoc.Node, place, format string, args ...any) {
	x.Add(n, "%s: %s", x.within(place), fmt.Sprintf(format, args...))
}

func (x *expander) within(place string) string { return strings.TrimPrefix(x.Place+"."+place, ".") }

func itemPlace(list string, index int) string { return fmt.Sprintf("%s[%d]", list, index) }

// appendTo adds an item to one of the application's lists, which need not exist yet.
func (x *expander) appendTo(list string, item *yamldoc.Node) {
	if x.app.Get(list) == nil {
		x.app.Set(list, item.NewList())
	}

	x.app.Get(list).Items = append(x.app.List(list), item)
}

// expandStrings turns each resource that is a plain string into an object. Afterward, all items of all lists are
// objects, unless it has recorded a mistake.
func (x *expander) expandStrings() {
	for _, list := range x.app.Keys {
		if x.Extra[list] != nil || slices.Contains(comodITFields(), list) {
			continue
		}

		items := x.app.List(list)
		for i, item := range items {
			switch item.Kind {
			case "null":
				x.fail(item, itemPlace(list, i), "this item is empty: remove it, or check the indentation of the next line")
			case "string":
				items[i] = item.NewObject()
				items[i].Set(stringForms()[list], item)
			}
		}
	}
}

// expandDefaults turns "defaults" into parameters, and names each parameter after its key. A default may read earlier
// parameters, so they keep the order of the file.
func (x *expander) expandDefaults() {
	described := map[string]*yamldoc.Node{}
	for _, parameter := range x.app.List("parameters") {
		described[parameter.Get("key").Text()] = parameter
	}

	defaultsComeFirst := slices.Index(x.app.Keys, "defaults") < slices.Index(x.app.Keys, "parameters")
	defaults := cmp.Or(x.app.Remove("defaults"), x.app.NewObject())
	var added []*yamldoc.Node
	for _, key := range defaults.Keys {
		value := defaults.Fields[key]
		place := fmt.Sprintf("defaults.%.80s", key)
		switch parameter := described[key]; {
		case value.Blank:
			x.fail(value, place, `it has no value: write one, such as "" or [], or check the indentation of the next line`)
		case parameter == nil:
			parameter = value.NewObject()
			parameter.Set("key", value.NewScalar(key))
			parameter.Set("value", value)
			added = append(added, parameter)
		case parameter.Fields["value"] != nil:
			x.fail(value, place, "the parameter in line %d also has a value: keep one", parameter.Line)
		default:
			parameter.Set("value", value)
		}
	}

	if added != nil && defaultsComeFirst {
		x.app.Set("parameters", defaults.NewList(slices.Concat(added, x.app.List("parameters"))...))
	} else if added != nil {
		x.app.Set("parameters", defaults.NewList(slices.Concat(x.app.List("parameters"), added)...))
	}

	for _, parameter := range x.app.List("parameters") {
		if parameter.Get("name").Text() == "" && parameter.Get("key") != nil {
			parameter.Set("name", parameter.Get("key"))
		}
	}
}

// expandServices enables and starts services by default. With "enabled: null", a service is left as it is.
func (x *expander) expandServices() {
	for _, service := range x.app.List("services") {
		if service.Fields["enabled"] == nil {
			service.Set("enabled", service.NewScalar(true))
		} else if service.Get("enabled") == nil {
			service.Remove("enabled")
		}
	}
}

// expandResourceTypes moves the resources under keys such as "cron" to "resources", in the order of the file.
func (x *expander) expandResourceTypes() {
	types := typesByKey()
	attributeShapes := map[string]*yamldoc.Shape{}
	for _, definition := range types {
		attributeShapes[definition.Name] = attributeShape(definition)
	}

	var all []*yamldoc.Node
	for _, key := range slices.Clone(x.app.Keys) {
		definition, isType := types[key]
		if !isType && key != "resources" {
			continue
		}

		for i, entry := range x.app.List(key) {
			place := itemPlace(key, i)
			if isType {
				entry = nestAttributes(entry, definition.Name, attributeShapes[definition.Name])
			} else if shape := attributeShapes[entry.Get("collection").Text()]; shape != nil && entry.Get("attributes") != nil {
				x.Check(entry.Get("attributes"), shape, x.within(place+".attributes"))
				x.expandScripts(entry.Get("attributes"), shape, place+".attributes")
			}

			x.nameEntry(entry, place)
			all = append(all, entry)
		}

		x.app.Remove(key)
	}

	if all != nil {
		x.app.Set("resources", all[0].NewList(all...))
	}
}

// nestAttributes converts a resource with inline attributes to an item of "resources".
func nestAttributes(inline *yamldoc.Node, resourceType string, shape *yamldoc.Shape) *yamldoc.Node {
	entry := inline.NewObject()
	implied := inline.NewScalar(resourceType)
	implied.Blank = true // see AsWritten
	entry.Set("collection", implied)
	attributes := inline.NewObject()
	for _, key := range inline.Keys {
		if shape.Fields[key] != nil {
			attributes.Set(key, inline.Fields[key])
		} else {
			entry.Set(key, inline.Fields[key])
		}
	}

	entry.Set("attributes", attributes)
	return entry
}

// nameEntry names an item of "resources" that has no name.
func (x *expander) nameEntry(entry *yamldoc.Node, place string) {
	resourceType := entry.Get("collection").Text()
	if entry.Get("name") != nil || !resourcetype.Has(resourceType) { // validation reports an unknown type
		return
	}

	name, ok := derivedName(resourceType, entry.Get("attributes"))
	if !ok {
		x.fail(entry, place, `"name" is missing: add one, because the machine knows a %s by its name`,
			resourcetype.Noun(resourceType))
		return
	}

	entry.Set("name", entry.NewScalar(name))
	x.derived[entry] = true
}

// expandNames names the files, directories and trees that have no name, and reports derived names that are not unique.
func (x *expander) expandNames() {
	for _, list := range []string{"files", "directories", "trees"} {
		for i, resource := range x.app.List(list) {
			switch {
			case resource.Get("name") != nil:
			case resource.Get("path") == nil:
				x.fail(resource, itemPlace(list, i), `"path" is missing: specify an absolute path`)
			default:
				name, _ := derivedName(list, resource)
				resource.Set("name", resource.NewScalar(name))
				x.derived[resource] = true
			}
		}
	}

	for _, list := range []string{"files", "directories", "trees", "resources"} {
		named := map[string]*yamldoc.Node{}
		for _, resource := range x.app.List(list) {
			resourceType := cmp.Or(resource.Get("collection").Text(), list)
			key := resourceType + "/" + resource.Get("name").Text()
			if other := named[key]; other != nil && (x.derived[resource] || x.derived[other]) {
				x.fail(resource, KeyOf(resourceType), "this is the same %s as in line %d: remove one, or %s",
					resourcetype.Noun(resourceType), other.Line, namingAdvice(resourceType))
			}

			named[key] = resource
		}
	}
}

func namingAdvice(resourceType string) string {
	if resourceType == "hosts" || resourceType == "hostname" { // "name" is one of their attributes
		return `list both under "resources" with different names`
	}

	return `add a different "name" to each`
}
