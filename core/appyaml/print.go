package appyaml

import (
	"encoding/json"
	"reflect"
	"slices"

	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Print returns an application's document from the API as YAML with short forms. Read turns the result back into the
// same application.
func Print(doc *ordered.Object) ([]byte, error) { return yamldoc.Encode(Shorten(doc)) }

// Shorten is the inverse of Expand. It omits empty fields and the fields that the server sets, and keeps the long form
// of anything that a short form would change. It does not modify doc.
func Shorten(doc *ordered.Object) *ordered.Object {
	shape := documentShape()
	if appformat.BehaviorOf(doc).Literal {
		app := trimmed(doc, shape)
		appformat.ToYAML(app)
		return inReadingOrder(app)
	}

	KeepEmptyMemberships(shape)

	// Whether "notify" reproduces the handlers depends on their order, and on the order of the services and commands that
	// it adds. Expanding the result is simpler than predicting that.
	for _, omitTargets := range []bool{true, false} {
		app := trimmed(doc, shape)
		if !shortenHandlers(app, omitTargets) {
			break
		}

		short := shortenResources(app)
		if expandsTo(short, trimmed(doc, shape), shape) {
			return short
		}
	}

	return shortenResources(trimmed(doc, shape))
}

// expandsTo reports whether short is a way to write the trimmed application want.
func expandsTo(short *ordered.Object, want *yamldoc.Node, shape *yamldoc.Shape) bool {
	var m yamldoc.Mistakes
	app := nodeOf(short)
	Expand(&m, app, Options{})
	if m.Count() > 0 {
		return false
	}

	// Decoding into maps ignores the order of keys.
	got, _ := resourcetype.ParseObject(model.ToJSON(trimmed(app.Value(), shape).Value()))
	wanted, _ := resourcetype.ParseObject(model.ToJSON(want.Value()))
	return reflect.DeepEqual(got, wanted)
}

// nodeOf converts decoded JSON to nodes without positions.
func nodeOf(value any) *yamldoc.Node {
	var nowhere yamldoc.Node
	switch value := value.(type) {
	case []any:
		list := nowhere.NewList()
		for _, item := range value {
			list.Items = append(list.Items, nodeOf(item))
		}

		return list
	case *ordered.Object:
		object := nowhere.NewObject()
		for _, key := range value.Keys() {
			object.Set(key, nodeOf(value.Get(key)))
		}

		return object
	}

	return nowhere.NewScalar(value)
}

// trimmed returns a copy of decoded JSON without the fields that the shape lacks, and without the empty fields that
// have no effect.
func trimmed(value any, shape *yamldoc.Shape) *yamldoc.Node {
	n := nodeOf(value)
	trim(n, shape)
	return n
}

func trim(n *yamldoc.Node, shape *yamldoc.Shape) {
	if shape.Kind == "array" {
		for _, item := range n.Items {
			trim(item, shape.Item)
		}
	}

	if shape.Fields == nil {
		return
	}

	// Sites compare the items of "resources" exactly, so their empty fields stay.
	isEntry := shape.Fields["collection"] != nil
	kept := n.NewObject()
	for _, key := range n.Keys {
		field := shape.Fields[key]
		value := n.Fields[key]
		switch {
		case field == nil, value.Kind == "null" && key != "value":
		case isEmpty(value) && !field.Optional && !isEntry:
		default:
			trim(value, field)
			kept.Set(key, value)
		}
	}

	n.Keys = kept.Keys
	n.Fields = kept.Fields
}

func isEmpty(n *yamldoc.Node) bool {
	return len(n.Items)+len(n.Keys) == 0 && slices.Contains([]any{nil, "", false, json.Number("0")}, n.Scalar)
}

// shortenResources applies all short forms except "notify" to a trimmed application, and returns the result.
func shortenResources(app *yamldoc.Node) *ordered.Object {
	appformat.ToYAML(app)
	for _, service := range app.List("services") {
		if enabled := service.Get("enabled"); enabled == nil {
			service.Set("enabled", service.NewScalar(nil))
		} else if enabled.Scalar == true {
			service.Remove("enabled")
		}
	}

	for _, list := range []string{"files", "directories", "trees"} {
		for _, resource := range app.List(list) {
			if hasDerivedName(resource, list, resource) {
				resource.Remove("name")
			}
		}
	}

	for list, field := range stringForms() {
		items := app.List(list)
		for i, item := range items {
			if len(item.Keys) == 1 && item.Get(field) != nil {
				items[i] = item.Get(field)
			}
		}
	}

	shortenParameters(app)
	shortenEntries(app)
	return inReadingOrder(app)
}

func hasDerivedName(resource *yamldoc.Node, resourceType string, fields *yamldoc.Node) bool {
	name, ok := derivedName(resourceType, fields)
	return ok && name == resource.Get("name").Text()
}

// shortenParameters moves the parameters that have only a default to "defaults". The order of parameters matters, so it
// only moves the ones at the start of the list, or else the ones at the end.
func shortenParameters(app *yamldoc.Node) {
	parameters := app.List("parameters")
	app.Remove("parameters")
	for _, parameter := range parameters {
		if parameter.Get("name").Text() == parameter.Get("key").Text() {
			parameter.Remove("name")
		}
	}

	isDescribed := func(parameter *yamldoc.Node) bool {
		return len(parameter.Keys) != 2 || parameter.Get("key") == nil || parameter.Fields["value"] == nil
	}

	start := 0
	end := len(parameters)
	for start < end && !isDescribed(parameters[start]) {
		start++
	}

	for start == 0 && end > 0 && !isDescribed(parameters[end-1]) {
		end--
	}

	setDefaults(app, parameters[:start])
	if start < end {
		app.Set("parameters", app.NewList(parameters[start:end]...))
	}

	setDefaults(app, parameters[end:])
}

func setDefaults(app *yamldoc.Node, parameters []*yamldoc.Node) {
	if len(parameters) == 0 {
		return
	}

	defaults := app.NewObject()
	for _, parameter := range parameters {
		defaults.Set(parameter.Get("key").Text(), parameter.Fields["value"])
	}

	app.Set("defaults", defaults)
}

// shortenEntries moves the items of "resources" under the keys of their types. A key can appear only once, so it works
// inward from both ends of the list until a type repeats or has no key. The items in between stay in "resources".
func shortenEntries(app *yamldoc.Node) {
	entries := app.List("resources")
	app.Remove("resources")

	shapes := map[string]*yamldoc.Shape{}
	for _, definition := range resourcetype.List() {
		shapes[definition.Name] = attributeShape(definition)
	}

	inlined := make([]*yamldoc.Node, len(entries))
	typeOf := func(i int) string { return entries[i].Get("collection").Text() }
	used := map[string]bool{}
	tryInline := func(i, neighbor int) bool {
		continuesKey := neighbor >= 0 && neighbor < len(entries) && typeOf(neighbor) == typeOf(i)
		if used[typeOf(i)] && !continuesKey {
			return false
		}

		inlined[i] = inline(entries[i], shapes[typeOf(i)])
		used[typeOf(i)] = used[typeOf(i)] || inlined[i] != nil
		return inlined[i] != nil
	}

	start := 0
	for start < len(entries) && tryInline(start, start-1) {
		start++
	}

	end := len(entries)
	for end > start && tryInline(end-1, end) {
		end--
	}

	for i, entry := range entries {
		key := "resources"
		if inlined[i] != nil {
			key = KeyOf(typeOf(i))
			entry = inlined[i]
		}

		app.Set(key, app.NewList(append(app.List(key), entry)...))
	}
}

// inline returns an item of "resources" with its attributes inline, or nil if that form cannot express it. attributes
// is the shape of its type's attributes, or nil for a plugin.
func inline(entry *yamldoc.Node, attributes *yamldoc.Shape) *yamldoc.Node {
	values := entry.Get("attributes")
	if attributes == nil || values == nil || values.Kind != "object" {
		return nil
	}

	out := entry.NewObject()
	if !hasDerivedName(entry, entry.Get("collection").Text(), values) {
		if attributes.Fields["name"] != nil {
			return nil
		}

		out.Set("name", entry.NewScalar(entry.Get("name").Text()))
	}

	for _, key := range values.Keys {
		if attributes.Fields[key] == nil {
			return nil
		}

		out.Set(key, values.Fields[key])
	}

	for _, key := range entry.Keys {
		if !slices.Contains([]string{"collection", "name", "attributes"}, key) {
			out.Set(key, entry.Fields[key])
		}
	}

	return out
}

// inReadingOrder sorts the keys of an application and of its resources the way people write them, and returns it as
// decoded JSON. Keys of equal rank keep their order, which matters for parameters and for resource types.
func inReadingOrder(app *yamldoc.Node) *ordered.Object {
	for _, key := range app.Keys {
		if slices.Contains(comodITFields(), key) {
			continue
		}

		first := []string{"collection", "name", "when", "each", "on", "path"}
		if key == "parameters" {
			first = []string{"key", "name", "description", "value"}
		}

		for _, item := range app.List(key) {
			sortKeys(item, first, []string{"do", "notify", "attributes", "content"})
		}
	}

	first := []string{
		appformat.Key, "name", "description", "copyOf", "fetchedFrom", "compatibility", "followedBy", "warnings",
		"drift", "driftAttempts", "driftWait", "risky",
	}
	for _, key := range app.Keys {
		if key == "defaults" || key == "parameters" {
			first = append(first, key)
		}
	}

	first = append(first, "groups", "users", "repositories", "packages", "services", "directories", "files", "trees")
	sortKeys(app, first, []string{"handlers"})
	return app.Value().(*ordered.Object)
}

// sortKeys moves some keys of an object to its start and some to its end, in the given order.
func sortKeys(n *yamldoc.Node, first, last []string) {
	rank := func(key string) int {
		if i := slices.Index(first, key); i >= 0 {
			return i - len(first)
		}

		return slices.Index(last, key) + 1
	}

	slices.SortStableFunc(n.Keys, func(a, b string) int { return rank(a) - rank(b) })
}
