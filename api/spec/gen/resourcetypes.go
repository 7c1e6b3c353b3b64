package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"go/ast"
	"go/token"
	"io/fs"
	"reflect"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// requiredInJSON ends the comment of a field that the API requires and that YAML can omit.
const requiredInJSON = " It is required in JSON."

// resourceTypes generates resourcetypes.json, from which the programs know the resource types and their schemas.
func resourceTypes(repository fs.FS) (files, error) {
	c, err := readComments(repository)
	if err != nil {
		return nil, err
	}

	var lines []string
	for _, resourceType := range c.resourceTypes() {
		lines = append(lines, string(model.ToJSON(resourceType)))
	}

	content := "[\n" + strings.Join(lines, ",\n") + "\n]\n"
	return files{"api/spec/resourcetypes.json": content}, errors.Join(c.missing...)
}

// comments derives JSON schemas from Go types and their comments.
type comments struct {
	byName  map[string]string // of structs and fields, by names such as "model.File" and "model.File.Path"
	missing []error           // for the fields in those schemas that have no comment
}

func readComments(repository fs.FS) (*comments, error) {
	sources, err := parsePackages(repository, "fsm/model", "internal/resourcetype")
	if err != nil {
		return nil, err
	}

	c := &comments{byName: map[string]string{}}
	for _, file := range sources {
		for _, decl := range file.Decls {
			if decl, ok := decl.(*ast.GenDecl); ok && decl.Tok == token.TYPE {
				c.add(file.Name.Name, decl)
			}
		}
	}

	return c, nil
}

func (c *comments) add(pkg string, decl *ast.GenDecl) {
	line := func(g *ast.CommentGroup) string { return strings.Join(strings.Fields(g.Text()), " ") }
	typ := decl.Specs[0].(*ast.TypeSpec)
	s, ok := typ.Type.(*ast.StructType)
	if !ok {
		return
	}

	name := pkg + "." + typ.Name.Name
	c.byName[name] = strings.TrimPrefix(line(decl.Doc), typ.Name.Name+" is ")
	for _, f := range s.Fields.List {
		for _, field := range f.Names {
			above := strings.TrimPrefix(line(f.Doc), field.Name+" ")
			c.byName[name+"."+field.Name] = cmp.Or(line(f.Comment), strings.TrimPrefix(above, "is "))
		}
	}
}

// documentedField is a field of a JSON object that users write.
type documentedField struct {
	reflect.StructField
	key, meaning string
}

// fields returns the fields of a struct and of its embedded structs, except for those that the server sets.
func (c *comments) fields(typ reflect.Type) (all []documentedField) {
	for f := range typ.Fields() {
		key, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		switch meaning := c.byName[typ.String()+"."+f.Name]; {
		case f.Anonymous:
			all = append(all, c.fields(f.Type)...)
		case key == "", key == "-", f.Tag.Get("internal") != "":
		case meaning != "":
			all = append(all, documentedField{f, key, meaning})
		case !slices.Contains([]string{"uuid", "version", "organization", "locked"}, key):
			c.missing = append(c.missing, fmt.Errorf("%s.%s has no comment: say what it means", typ, f.Name))
		}
	}

	return all
}

// schema adds the JSON schema of a type to s.
func (c *comments) schema(typ reflect.Type, s *ordered.Object) *ordered.Object {
	switch kind := typ.Kind(); {
	case typ == reflect.TypeFor[json.RawMessage](), kind == reflect.Interface:
	case kind == reflect.Pointer:
		c.schema(typ.Elem(), s)
	case kind == reflect.Struct:
		c.object(typ, s)
	case kind == reflect.Slice:
		s.SetValueForKey("type", "array")
		s.SetValueForKey("items", c.schema(typ.Elem(), ordered.New()))
	case kind == reflect.Map:
		s.SetValueForKey("type", "object")
		s.SetValueForKey("additionalProperties", c.schema(typ.Elem(), ordered.New()))
	case kind == reflect.String && reflect.PointerTo(typ).Implements(reflect.TypeFor[json.Unmarshaler]()):
		s.SetValueForKey("type", []string{"string", "number"})
	case typ == reflect.TypeFor[model.Generator]():
		s.SetValueForKey("type", []string{"integer", "string"})
	case kind == reflect.String:
		s.SetValueForKey("type", "string")
	case kind == reflect.Bool:
		s.SetValueForKey("type", "boolean")
	default:
		s.SetValueForKey("type", "integer")
	}

	return s
}

func (c *comments) object(typ reflect.Type, s *ordered.Object) {
	_, open := typ.FieldByName("preserved") // it keeps unknown fields, and says in comments what is required
	properties := ordered.New()
	required := []string{}
	for _, f := range c.fields(typ) {
		meaning, isRequired := strings.CutSuffix(strings.ToUpper(f.meaning[:1])+f.meaning[1:], " It is required.")
		isRequired = isRequired || strings.HasSuffix(meaning, requiredInJSON)
		if isRequired || (!open && f.Tag.Get("json") == f.key) {
			required = append(required, f.key)
		}

		p := c.schema(f.Type, ordered.New())
		p.SetValueForKey("description", meaning)
		if values := f.Tag.Get("enum"); values != "" && p.Get("type") == "string" {
			p.SetValueForKey("enum", strings.Split(values, ","))
		}

		if f.key == "ensure" {
			p.SetValueForKey("default", "present")
		} else if strings.Contains(meaning, "true by default") {
			p.SetValueForKey("default", true)
		}

		if lowest, highest, ok := resourcetype.RangeOf(f.StructField); ok {
			p.SetValueForKey("minimum", lowest)
			p.SetValueForKey("maximum", highest)
		}

		if f.Tag.Get("secret") != "" {
			p.SetValueForKey("x-secret", true)
		}

		if f.Tag.Get("id") != "" {
			p.SetValueForKey("x-id", true)
		}

		properties.SetValueForKey(f.key, p)
	}

	s.SetValueForKey("type", "object")
	if typ == reflect.TypeFor[model.Risky]() {
		s.SetValueForKey("type", []string{"object", "boolean"})
	}

	s.SetValueForKey("properties", properties)
	s.SetValueForKey("required", required)
	s.SetValueForKey("additionalProperties", open)
}

// resourceTypes describes all resource types from their Go types.
func (c *comments) resourceTypes() (all []spec.ResourceType) {
	add := func(name string, value any, description, example string) {
		typ := reflect.TypeOf(value).Elem()
		description = cmp.Or(description, c.byName[typ.String()])
		doc := spec.ResourceType{
			Name:        name,
			Noun:        resourcetype.Noun(name),
			Description: strings.ToUpper(description[:1]) + description[1:],
			List:        model.ListOf(name),
			Example:     []byte(example),
		}

		if doc.List == "" {
			doc.List = "resources"
			doc.Place = (&model.Entry{Type: name}).Placed()
		}

		s := ordered.New()
		s.SetValueForKey("$schema", "https://json-schema.org/draft/2020-12/schema")
		s.SetValueForKey("title", name)
		s.SetValueForKey("description", doc.Description)
		if fields := appformat.Fields()[doc.List]; fields != nil {
			s.SetValueForKey("x-comodit", fields)
		}

		doc.Schema = model.ToJSON(c.schema(typ, s))
		all = append(all, doc)
	}

	add(model.TypeFiles, new(model.File), "A file whose content is rendered from a template.",
		`{"name": "motd", "path": "/etc/motd", "mode": "644"}`)
	add(model.TypeDirectories, new(model.Directory), "A directory.",
		`{"name": "data", "path": "/srv/shop", "mode": "750"}`)
	add(model.TypePackages, new(model.Package), "A package.", `{"name": "nginx"}`)
	add(model.TypeServices, new(model.Service), "A service that runs or is stopped.", `{"name": "nginx", "enabled": true}`)
	add(model.TypeUsers, new(model.UserResource), "A local user account.", `{"name": "shop", "system": true}`)
	add(model.TypeGroups, new(model.GroupResource), "A local group.", `{"name": "shop"}`)
	add(model.TypeRepositories, new(model.Repository), "A package repository.",
		`{"name": "shop", "location": "https://packages.example.org/debian stable main"}`)
	for _, d := range resourcetype.List() {
		add(d.Name, d.New(), "", d.Example)
	}

	slices.SortFunc(all, func(a, b spec.ResourceType) int { return cmp.Compare(a.Name, b.Name) })
	return all
}
