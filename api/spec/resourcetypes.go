package spec

import (
	_ "embed"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/internal/typo"
)

// resourceTypesJSON is generated from the structs of the attributes and their comments: go generate ./api/spec.
//
//go:embed resourcetypes.json
var resourceTypesJSON []byte

// ResourceType describes a resource type, such as packages or files.
type ResourceType struct {
	Name        string      `json:"name"`
	Noun        string      `json:"noun"` // for one resource
	Description string      `json:"description"`
	List        string      `json:"list"`            // the field of an application that lists the resources
	Place       model.Place `json:"place,omitempty"` // when they are applied, if List is "resources"
	// Schema is a JSON Schema (2020-12). It describes the attributes of an entry if List is "resources", and otherwise an
	// item of List.
	Schema  json.RawMessage `json:"schema"`
	Example json.RawMessage `json:"example"` // a value for Schema
}

// ListResourceTypes returns the built-in resource types by name.
func ListResourceTypes() ([]ResourceType, error) {
	return model.Decode[[]ResourceType](resourceTypesJSON)
}

// GetResourceType returns the built-in resource type with the given name. If there is none, the error is NotFound and
// suggests what the caller may have meant.
func GetResourceType(name string) (ResourceType, error) {
	all, err := ListResourceTypes()
	if err != nil {
		return ResourceType{}, err
	}

	var names []string
	for _, c := range all {
		if c.Name == name || appyaml.KeyOf(c.Name) == name || c.List == model.ListOf(name) {
			return c, nil
		}

		names = append(names, c.Name)
	}

	hint := "use one of " + strings.Join(names, ", ")
	if strings.HasPrefix(name, resourcetype.PluginPrefix) {
		hint = "only the machine knows the attributes of a plugin"
	} else if near := typo.Nearest(fmt.Sprintf("%.40s", name), names); near != "" {
		hint = fmt.Sprintf("did you mean %q?", near)
	}

	return ResourceType{}, model.Errorf(model.NotFound, "there is no built-in collection %.80q: %s", name, hint)
}

// Application returns the part of an application that has the example.
func (c ResourceType) Application() json.RawMessage {
	if c.Place == "" {
		return fmt.Appendf(nil, `{%q: [%s]}`, c.List, c.Example)
	}

	needed := ""
	if c.Name == resourcetype.Playbooks {
		needed = `"trees": [{"name": "project", "path": "/var/lib/project"}], `
	}

	return fmt.Appendf(nil, `{%s%q: [{"collection": %q, "name": "example", "attributes": %s}]}`,
		needed, c.List, c.Name, c.Example)
}

// Attributes returns a row with name, type and meaning for each attribute. Nested ones are named like "rules[].action".
func (c ResourceType) Attributes() ([][]string, error) {
	schema, err := ordered.DecodeObject(c.Schema)
	if err != nil {
		return nil, fmt.Errorf("the schema of %s: %w", c.Name, err)
	}

	return attributeRows("", schema), nil
}

// attributeRows returns a {name, type, description} row for each property of schema, each followed by the rows of its
// nested properties. prefix is prepended to the names.
func attributeRows(prefix string, schema *ordered.Object) (rows [][]string) {
	properties, ok := schema.Get("properties").(*ordered.Object)
	if !ok {
		return nil
	}

	required, _ := schema.Get("required").([]any)
	for _, name := range properties.Keys() {
		property, ok := properties.Get(name).(*ordered.Object)
		if !ok {
			continue
		}

		kind := typeInWords(property)
		if slices.Contains(required, any(name)) {
			kind += ", required"
		}

		// x-id marks the attributes that identify a resource.
		if property.Has("x-id") {
			kind += ", id"
		}

		rows = append(rows, []string{prefix + name, kind, fmt.Sprint(property.Get("description"))})
		if items, ok := property.Get("items").(*ordered.Object); ok {
			property = items
			name += "[]"
		}

		rows = append(rows, attributeRows(prefix+name+".", property)...)
	}

	return rows
}

func typeInWords(schema *ordered.Object) string {
	if items, ok := schema.Get("items").(*ordered.Object); ok {
		return "list of " + typeInWords(items)
	}

	for _, key := range []string{"enum", "type"} {
		if schema.Has(key) {
			return strings.ReplaceAll(strings.Trim(fmt.Sprint(schema.Get(key)), "[]"), " ", "|")
		}
	}

	return "any"
}

// YAML returns the part of an application that has the example, with short forms.
func (c ResourceType) YAML() ([]byte, error) {
	// Try without a name first, because most types don't need one.
	unnamed := strings.Replace(string(c.Application()), `"name": "example", `, "", 1)
	app, err := appyaml.Read("", []byte(unnamed), appyaml.Options{})
	if err != nil {
		app, err = appyaml.Read("", c.Application(), appyaml.Options{})
	}

	if err != nil {
		return nil, fmt.Errorf("the example of %s: %w", c.Name, err)
	}

	return appyaml.Print(app.Document)
}
