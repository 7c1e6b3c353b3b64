package main

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

const (
	resourcePagesDir  = "docs/reference/resources"
	resourcePagesMark = "<!-- Generated from the types in fsm/model and internal/resourcetype: " +
		"go generate ./api/spec -->\n\n"
)

// resourcePages generates all files in resourcePagesDir.
func resourcePages(repository fs.FS) (files, error) {
	behavior, err := fs.ReadFile(repository, "docs/reference/resource-behavior.md")
	if err != nil {
		return nil, err
	}

	c, err := readComments(repository)
	if err != nil {
		return nil, err
	}

	writer := &pageWriter{comments: c, shape: appyaml.Shape(), behavior: string(behavior)}
	pages := files{}
	for name, content := range writer.all() {
		pages[path.Join(resourcePagesDir, name)] = resourcePagesMark + content
	}

	return pages, errors.Join(slices.Concat(c.missing, writer.errs)...)
}

// attribute is a row of a table in the reference. The name of a nested attribute looks like "rules[].action".
type attribute struct{ name, kind, description string }

// key returns the top-level key that the attribute belongs to.
func (a attribute) key() string {
	key, _, _ := strings.Cut(a.name, ".")
	return strings.TrimSuffix(key, "[]")
}

// pageWriter writes the reference of resource types. Its descriptions are the comments of the Go types, and its keys
// are the keys of appyaml.Shape. The JSON Schema for editors has the same two sources.
type pageWriter struct {
	comments *comments
	shape    *yamldoc.Shape
	behavior string  // the handwritten page, which has a section for some of the types
	errs     []error // if there are any, the pages are incomplete
}

// attributesOf returns the attributes in a JSON schema.
func (p *pageWriter) attributesOf(schema []byte) (all []attribute) {
	rows, err := spec.ResourceType{Schema: schema}.Attributes()
	if err != nil {
		p.errs = append(p.errs, err)
	}

	for _, row := range rows {
		a := attribute{name: row[0], kind: row[1], description: row[2]}
		if strings.HasSuffix(a.description, requiredInJSON) { // the pages describe YAML
			a.kind = strings.Replace(a.kind, ", required", "", 1)
		}

		all = append(all, a)
	}

	return all
}

func (p *pageWriter) schemaOf(typ reflect.Type) []byte {
	return model.ToJSON(p.comments.schema(typ, ordered.New()))
}

// withShortForms adds the keys that exist only in YAML to the attributes of an object.
func withShortForms(all []attribute, shape *yamldoc.Shape) []attribute {
	for _, key := range shape.Keys {
		field := shape.Fields[key]
		isListed := slices.ContainsFunc(all, func(a attribute) bool { return a.name == key })
		if isListed || field.Doc == "" {
			continue
		}

		kind := field.Kind
		if kind == "array" {
			kind = "list of " + field.Item.Kind
		}

		all = append(all, attribute{name: key, kind: kind, description: field.Doc})
	}

	return all
}

func attributeTable(all []attribute) string {
	var table strings.Builder
	table.WriteString("| Attribute | Type | Description |\n|---|---|---|\n")
	for _, a := range all {
		kind := strings.ReplaceAll(a.kind, "|", " or ")
		fmt.Fprintf(&table, "| `%s` | %s | %s |\n", a.name, kind, strings.ReplaceAll(a.description, "|", `\|`))
	}

	return table.String()
}

// commonAttributes returns the attributes that many types share.
func (p *pageWriter) commonAttributes() []attribute {
	all := p.attributesOf(p.schemaOf(reflect.TypeFor[model.Entry]()))
	all = slices.DeleteFunc(all, func(a attribute) bool { return a.name == "collection" || a.name == "attributes" })
	return withShortForms(all, p.shape.Fields["lines"].Item)
}

// typePage returns the page of the resource type that applications list under key.
func (p *pageWriter) typePage(key string, c spec.ResourceType) string {
	example, err := c.YAML()
	if err != nil {
		p.errs = append(p.errs, err)
	}

	item := p.shape.Fields[key].Item
	common := p.commonAttributes()
	own := slices.DeleteFunc(withShortForms(p.attributesOf(c.Schema), item), func(a attribute) bool {
		// Only ComodIT uses the other fields of a template, and only platforms and distributions use the delimiter.
		isUnused := key == "files" && (a.key() == "delimiter" || a.key() == "template")
		isUnused = isUnused && !strings.HasPrefix(a.name, "template.delimiter.")
		return isUnused || slices.Contains(common, a)
	})

	var shared []string
	for _, a := range common {
		isOwn := slices.ContainsFunc(own, func(o attribute) bool { return o.name == a.name })
		if item.Fields[a.name] != nil && !isOwn {
			shared = append(shared, "`"+a.name+"`")
		}
	}

	page := fmt.Sprintf("# %s\n\n%s\n\n```yaml\n%s```\n\n%s\n", key, c.Description, example, attributeTable(own))
	page += "It also accepts these [common attributes](README.md#common-attributes): " + strings.Join(shared, ", ") + ".\n"
	if strings.Contains(p.behavior, "\n## "+key+"\n") {
		page += fmt.Sprintf("\nFor special cases, see [Resource behavior](../resource-behavior.md#%s).\n", key)
	}

	return page
}

// applicationPage returns the page with the top-level keys that are not resource types.
func (p *pageWriter) applicationPage(types map[string]spec.ResourceType) string {
	all := p.attributesOf(p.schemaOf(reflect.TypeFor[model.Application]()))
	top := slices.DeleteFunc(withShortForms(slices.Clone(all), p.shape), func(a attribute) bool {
		_, isType := types[a.key()]
		return isType || p.shape.Fields[a.name] == nil
	})

	page := "# Top-level keys\n\nBesides its [resources](README.md), an application can have these keys.\n\n"
	page += attributeTable(top)
	for _, key := range []string{"parameters", "handlers", "compatibility"} {
		var fields []attribute
		for _, a := range all {
			if name, ok := strings.CutPrefix(a.name, key+"[]."); ok {
				a.name = name
				fields = append(fields, a)
			}
		}

		page += fmt.Sprintf("\n## %s\n\n%s", key, attributeTable(fields))
	}

	return page
}

// all returns the content of every page by its file name.
func (p *pageWriter) all() map[string]string {
	types := map[string]spec.ResourceType{"trees": {
		Description: "A directory with everything in it, uploaded as a whole.",
		List:        "trees",
		Schema:      p.schemaOf(reflect.TypeFor[model.Tree]()),
		Example:     []byte(`{"name": "pages", "path": "/srv/site", "templates": ["*.html"]}`),
	}}
	for _, c := range p.comments.resourceTypes() {
		if c.List == "resources" {
			types[appyaml.KeyOf(c.Name)] = c
		} else {
			types[c.List] = c
		}
	}

	// The example of the API has no content, because ComodIT's format uploads it separately.
	file := types["files"]
	file.Example = []byte(`{"path": "/etc/motd", "mode": "0644", "content": "Welcome to ${_host.name}."}`)
	types["files"] = file

	pages := map[string]string{"application.md": p.applicationPage(types)}
	index := "# Resource types\n\nEach resource type is a key of an [application](../applications.md), next to its " +
		"other [top-level keys](application.md).\nAttributes marked *id* identify the resource on the host.\n\n" +
		"| Type | Manages |\n|---|---|\n"
	for _, key := range slices.Sorted(maps.Keys(types)) {
		index += fmt.Sprintf("| [`%s`](%[1]s.md) | %s |\n", key, types[key].Description)
		pages[key+".md"] = p.typePage(key, types[key])
	}

	pages["README.md"] = index + "\n## Common attributes\n\n" + attributeTable(p.commonAttributes())
	return pages
}
