package sitedir

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/resourcetype"
	"github.com/muster-hq/muster/library"
)

func allTags() []string {
	return append(yamldoc.SecretTags(),
		site.TagVault, site.TagText, site.TagSetting, site.TagHosts, site.TagSealed, site.TagRef, site.TagGenerate,
		site.TagAdd)
}

// shapeOf derives a shape, which describes the values allowed at one place in a site's YAML, from a Go type of the
// model. It includes only the fields that clients may write.
func shapeOf(t reflect.Type) *yamldoc.Shape {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}

	s := &yamldoc.Shape{Kind: spec.KindOf(t)}

	// These types have a second form in JSON.
	switch {
	case t == reflect.TypeFor[model.Risky]():
		s.Or = &yamldoc.Shape{Kind: "boolean"}
	case t == reflect.TypeFor[model.LooseBool](), t == reflect.TypeFor[model.Generator]():
		s.Or = &yamldoc.Shape{Kind: "string"}
	}

	if s.Kind == "array" || t.Kind() == reflect.Map {
		s.Item = shapeOf(t.Elem())
	} else if s.Kind == "object" {
		s.Fields = map[string]*yamldoc.Shape{}
		for _, f := range spec.WritableFields(t) {
			field := shapeOf(f.Type)
			field.Doc = f.Doc
			field.Enum = f.Values

			// These are strings because they can be percentages, but YAML reads a plain count as a number.
			if f.Name == "batch" || f.Name == "maxHosts" {
				field.Or = &yamldoc.Shape{Kind: "integer"}
			}

			if mayBeSecret(t, f.Name) {
				field.Tags = yamldoc.SecretTags()
			}

			s.Set(f.Name, field)
		}
	}

	return s
}

// mayBeSecret reports whether a field of t holds a secret in some documents. Type.Secrets lists the fields that always
// do.
func mayBeSecret(t reflect.Type, field string) bool {
	switch t {
	case reflect.TypeFor[model.Pair](), reflect.TypeFor[model.Parameter]():
		return field == "value"
	case reflect.TypeFor[model.Git]():
		return field == "endpoint"
	}

	return false
}

// objectShape returns the keys and values that are allowed for an object of type t in a site's YAML files.
func objectShape(t model.Type) *yamldoc.Shape {
	if t.Name == "application" {
		return applicationShape(t)
	}

	return documentShape(t)
}

// documentShape is like objectShape, but without the short forms of applications. Unlike the API's document, it has no
// computed fields, its settings are a map, and its children are nested in it by name.
func documentShape(t model.Type) *yamldoc.Shape {
	s := shapeOf(reflect.TypeOf(t.New()))
	for _, key := range t.Computed {
		s.Remove(key)
	}

	for _, key := range t.Secrets() {
		if field := s.Fields[key]; field != nil { // others are parts of a field
			field.Tags = yamldoc.SecretTags()
		}
	}

	if t.Settings {
		s.Set("settings", &yamldoc.Shape{
			Kind: "object",
			Doc:  "Settings by key.",
			Item: &yamldoc.Shape{
				Tags:      allTags(),
				InnerTags: []string{site.TagRef},
				Doc: "Any value, or !ref KEY, !generate LENGTH, !hosts SELECTOR, !sealed TEXT, !file PATH, !text PATH, " +
					"!jsonfile PATH, !vault [PATH, ...], !sops PATH#KEY, !env NAME, or !setting with fields like link and " +
					"schema. !ref can also stand inside a value. !add before a list or a map extends the inherited value.",
			},
		})
	}

	if site.IsWorkflow(t) {
		allowShortSteps(s)
	}

	allowMachineKeys(t, s)
	if site.IsRenamable(t) {
		s.Set(site.KeyRenamedFrom, &yamldoc.Shape{
			Kind: "string",
			Doc:  "The earlier name. The " + t.Title + " is renamed instead of being deleted and created again.",
		})
	}

	// The API calls a role's selector "q", and a site calls it "hosts".
	if t.Name == "role" {
		s.Set("hosts", s.Fields["q"])
		s.Remove("q")
		allowApplicationSettings(s)
	}

	for _, child := range archive.NewSiteLayout().Children(t) {
		childShape := objectShape(child)
		switch {
		// Hosts are listed at the top of the site instead of in their environments.
		case child.Name == "host":
		case child.Single:
			childShape.Remove(child.NameField)
			childShape.Set("name", &yamldoc.Shape{Kind: "string"})
			childShape.Or = &yamldoc.Shape{Kind: "string"}
			childShape.Doc = "The name of its " + child.NameField + ", or an object with name and settings."
			s.Set(child.Path, childShape)
		// A host's applications are a map with settings, or just a list of names.
		case child.Owner == "host":
			s.Set(child.Path, &yamldoc.Shape{
				Kind: "object",
				Item: childShape,
				Or:   &yamldoc.Shape{Kind: "array", Item: &yamldoc.Shape{Kind: "string"}},
				Doc:  "Applications of this host alone.",
			})
		default:
			s.Set(child.Path, &yamldoc.Shape{Kind: "object", Item: childShape, Doc: "Each " + child.Title + " by its name."})
		}
	}

	return s
}

// siteShape returns the shape of muster.yaml, which callers must not modify.
var siteShape = sync.OnceValue(func() *yamldoc.Shape {
	host, _ := model.TypeNamed("host")
	s := objectShape(archive.NewSiteLayout().Organization())
	s.Remove("name")
	s.Synonyms = map[string]string{}
	for _, t := range spec.ComoditTypes() {
		if t.Owner == "organization" {
			s.Synonyms[t.Path] = "workflows"
		}
	}

	s.Set("site", &yamldoc.Shape{
		Kind: "string",
		Doc:  "Name of the site, which owns what it declares. It deletes nothing else.",
	})
	s.Set("organization", &yamldoc.Shape{Kind: "string", Doc: "Name of the organization."})
	s.Set("library", &yamldoc.Shape{
		Kind: "array",
		Item: &yamldoc.Shape{Kind: "string"},
		Doc: "Library applications to add even though no role or host names them: " +
			strings.Join(library.Names(), ", ") + ".",
	})

	s.Set("hosts", &yamldoc.Shape{
		Kind: "object",
		Item: objectShape(host),
		Doc:  "Hosts that need something of their own, by ENVIRONMENT/HOST.",
	})

	return s
})

// settingShape returns the shape of what follows !setting.
func settingShape() *yamldoc.Shape {
	s := shapeOf(reflect.TypeFor[model.Setting]())
	s.Remove("key")
	s.Fields["value"].Tags = append(yamldoc.SecretTags(), site.TagText, site.TagRef)
	s.Fields["value"].InnerTags = []string{site.TagRef}
	return s
}

// checkTag checks a value that has a tag.
func (r *siteReader) checkTag(n *yamldoc.Node, s *yamldoc.Shape, place string) {
	known := allTags()
	switch {
	case !slices.Contains(known, n.Tag):
		r.Add(n, "%s: unknown tag %.40s: %s", place, n.Tag, yamldoc.Choose(n.Tag, known))
	case !slices.Contains(s.Tags, n.Tag) && n.Tag == site.TagRef:
		r.Add(n, "%s: only the value of a setting can contain %s: in an application, write ${%.80s}", place, n.Tag, n.Text())
	case !slices.Contains(s.Tags, n.Tag) && n.Tag == site.TagAdd:
		r.Add(n, "%s: %s cannot stand here: write it before the whole value of a setting", place, n.Tag)
	case n.Tag == site.TagAdd:
		r.checkAddition(n, place)
	case !slices.Contains(s.Tags, n.Tag) && slices.Contains(s.Tags, site.TagRef):
		r.Add(n, "%s: %s cannot stand here: make it the whole value of a setting of its own, and write !ref KEY here",
			place, n.Tag)
	case !slices.Contains(s.Tags, n.Tag):
		r.Add(n, "%s: %s cannot stand here: make it the whole value of a setting of its own", place, n.Tag)
	case n.Tag == site.TagGenerate:
		if generatedLength(n) <= 0 {
			r.Add(n, "%s: %s must be followed by the number of characters, such as 32", place, n.Tag)
		}
	case n.Tag == site.TagSetting:
		plain := *n
		plain.Tag = ""
		r.Check(&plain, settingShape(), place)
	case n.Tag == site.TagHosts && n.Kind == "object":
		r.checkHostList(n, place)
	case n.Tag == site.TagVault:
		// Ansible has the same tag for an inline value.
		if slices.Contains(vaultPatterns(n), "") || strings.HasPrefix(n.Text(), resourcetype.VaultHeader) {
			r.Add(n, "%s: %s must be followed by the path of a Vault file, or by a list of paths", place, n.Tag)
		}
	case n.Text() == "":
		r.Add(n, "%s: %s must be followed by a string", place, n.Tag)
	}
}

// checkHostList checks the long form of !hosts.
func (r *siteReader) checkHostList(n *yamldoc.Node, place string) {
	shape := &yamldoc.Shape{Kind: "object", Fields: map[string]*yamldoc.Shape{}}
	shape.Set("select", &yamldoc.Shape{Kind: "string"})
	shape.Set("publicKey", &yamldoc.Shape{Kind: "string"})

	plain := *n
	plain.Tag = ""
	r.Check(&plain, shape, place)
	if n.Get("select").Text() == "" {
		r.Add(n, `%s: "select" is missing: specify a selector, such as role:web`, place)
	}
}

// checkAddition checks the tags within a value that has !add.
func (r *siteReader) checkAddition(n *yamldoc.Node, place string) {
	if secret := firstSecret(n); secret != nil {
		r.Add(secret, "%s: %s", place, model.SecretInAddition)
		return
	}

	plain := *n
	plain.Tag = ""
	r.Check(&plain, &yamldoc.Shape{InnerTags: []string{site.TagRef}}, place)
}

// firstSecret returns the first node within n whose tag yields a secret, or nil.
func firstSecret(n *yamldoc.Node) *yamldoc.Node {
	if hasSecretTag(n) || slices.Contains([]string{site.TagSealed, site.TagGenerate, site.TagVault}, n.Tag) {
		return n
	}

	children := slices.Clone(n.Items)
	for _, key := range n.Keys {
		children = append(children, n.Fields[key])
	}

	for _, child := range children {
		if secret := firstSecret(child); secret != nil {
			return secret
		}
	}

	return nil
}

// generatedLength returns the number after !generate, or 0.
func generatedLength(n *yamldoc.Node) int {
	length, _ := strconv.Atoi(fmt.Sprint(n.Scalar))
	return length
}

// Schema returns the JSON Schema for a file of a site. The argument is "site" for muster.yaml, a type name such as
// "role" for a file with one object, or a top-level key such as "roles" for a file that holds that key's value. Any
// other name is an Invalid error.
func Schema(of string) ([]byte, error) {
	top := siteShape()
	shapes := map[string]*yamldoc.Shape{"site": top}
	names := []string{"site"}
	for _, key := range top.Keys {
		if top.Fields[key].Kind == "object" {
			shapes[key] = top.Fields[key]
			names = append(names, key)
		}
	}

	for _, t := range archive.NewSiteLayout().Children(archive.NewSiteLayout().Organization()) {
		shapes[t.Name] = objectShape(t)
		names = append(names, t.Name)
	}

	if shapes[of] == nil {
		return nil, model.Errorf(model.Invalid, "there is no schema %.40q: %s", of, yamldoc.Choose(of, names))
	}

	schema := shapes[of].Schema()
	schema["$schema"] = "http://json-schema.org/draft-07/schema#"
	b, err := json.MarshalIndent(schema, "", " ")
	return append(b, '\n'), err
}
