package sitedir

import (
	"fmt"
	"maps"
	"os"
	"path"
	"slices"

	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/core/site"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// Export is an organization that is to be written as a site. Its tree must come from site.DecodeExport.
type Export struct {
	*site.Tree
	secrets secretFiles // nil unless ExtractSecrets was called
}

// WriteSite writes the export to dir as a site with the given name. Unless ExtractSecrets was called, it omits the
// secrets that are not sealed, and the hosts with a machine that have nothing but labels. If dir is not empty, the
// error has the code Conflict.
//
// A site is a directory of YAML files with muster.yaml at the top. A sealed secret is encrypted for the server, so it
// is safe to write.
func (e *Export) WriteSite(dir, name string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return fmt.Errorf("create the directory: %w", err)
	}

	root, err := os.OpenRoot(dir)
	if err != nil {
		return fmt.Errorf("open the directory: %w", err)
	}

	defer root.Close()

	w := siteWriter{root}
	if err := w.checkEmpty(); err != nil {
		return err
	}

	if err := e.secrets.write(w); err != nil {
		return err
	}

	return e.writeDocuments(w, name)
}

// writeDocuments writes muster.yaml, and the objects that have files of their own.
func (e *Export) writeDocuments(w siteWriter, name string) error {
	top := ordered.New()
	top.SetValueForKey("site", name)
	top.SetValueForKey("organization", e.Organization)

	hosts := ordered.New()
	docs, separate := e.nestDocuments(top, hosts)

	// Unmodified copies of built-in applications are only listed by name.
	separate = nameInLibrary(top, separate, docs)

	// A host's document is only complete now that its applications have been nested in it. An export with secrets
	// is for another cluster, which needs every host, because labels select roles.
	isNotLabels := func(key string) bool { return key != "labels" }
	for _, o := range e.Objects {
		if e.secrets == nil && o.WantsMachine && !slices.ContainsFunc(docs[o].Keys(), isNotLabels) {
			hosts.RemoveValueForKey(o.Owner.Name + "/" + o.Name)
		}
	}

	if len(hosts.Keys()) > 0 {
		top.SetValueForKey("hosts", hosts)
	}

	for _, o := range separate {
		if err := writeSeparately(o, docs[o], w); err != nil {
			return err
		}
	}

	return writeYAML(SiteFile, top, w.file)
}

// nestDocuments converts each object to its site form and nests it in its owner's document. The organization's fields
// go into top, and hosts go into hosts. It returns all documents, and the objects that have files, which are not nested
// because they are written separately.
func (e *Export) nestDocuments(
	top, hosts *ordered.Object,
) (docs map[*site.Object]*ordered.Object, separate []*site.Object) {
	docs = map[*site.Object]*ordered.Object{}
	declared := e.parameterSchemas()
	for _, o := range e.Objects {
		doc := siteDocument(o, declared)
		docs[o] = doc
		switch {
		case o.Owner == nil:
			for _, key := range doc.Keys() {
				top.SetValueForKey(key, doc.Get(key))
			}

			docs[o] = top
		case o.Type.Files:
			separate = append(separate, o)
		case o.Type.Name == "host":
			hosts.SetValueForKey(o.Owner.Name+"/"+o.Name, doc)
		// A host's platform or distribution is nested directly, with its name as a field.
		case o.Type.Single:
			doc.SetValueForKey("name", o.Name)
			docs[o.Owner].SetValueForKey(o.Type.Path, doc)
		default:
			if !docs[o.Owner].Has(o.Type.Path) {
				docs[o.Owner].SetValueForKey(o.Type.Path, ordered.New())
			}

			docs[o.Owner].Get(o.Type.Path).(*ordered.Object).SetValueForKey(o.Name, doc)
		}
	}

	return docs, separate
}

// parameterSchemas returns the schemas of all parameters as JSON, by key.
func (e *Export) parameterSchemas() map[string][]string {
	schemas := map[string][]string{}
	for _, o := range e.Objects {
		parameters, _ := o.Doc.Get("parameters").([]any)
		for _, parameter := range parameters {
			key, _ := site.FieldOf(parameter, "key").(string)
			schemas[key] = append(schemas[key], string(model.ToJSON(site.FieldOf(parameter, "schema"))))
		}
	}

	return schemas
}

// siteDocument converts the object's API document to the form used in a site. It omits the name, computed and empty
// fields, and the values of secrets. Settings become a map, in which each setting has its shortest form: a plain value,
// !add, !hosts, !sealed, or else !setting. declared is the result of parameterSchemas.
func siteDocument(o *site.Object, declared map[string][]string) *ordered.Object {
	source := o.Doc.Clone()
	for _, key := range slices.Concat(o.Type.Computed, []string{o.Type.NameField, "settings"}) {
		source.RemoveValueForKey(key)
	}

	// The API calls a role's selector "q", and a site calls it "hosts".
	if o.Type.Name == "role" {
		source.SetValueForKey("hosts", source.Get("q"))
	}

	shape := documentShape(o.Type)
	if o.Type.Name == "application" {
		appyaml.KeepEmptyMemberships(shape)
	}

	doc := trimToShape(source, shape).(*ordered.Object)
	settings := ordered.New()
	for _, key := range o.Type.Secrets() {
		if _, isInFile := doc.Get(key).(yamldoc.Tagged); !isInFile {
			doc.RemoveValueForKey(key)
		}
	}

	byKey := site.Items(o.Doc, "settings")
	for _, key := range site.ItemNames(o.Doc, "settings") {
		_, base := model.SplitKey(key)
		if value, ok := siteSetting(byKey[key], declared[base]); ok {
			settings.SetValueForKey(key, value)
		}
	}

	if o.Type.Name == "role" {
		nestApplicationSettings(doc, settings)
	}

	if len(settings.Keys()) > 0 {
		doc.SetValueForKey("settings", settings)
	}

	return doc
}

// siteSetting returns the shortest form of a setting in a site, or false if its value is unknown and no site owns it.
// declared has the schemas of the parameters with its key.
func siteSetting(doc *ordered.Object, declared []string) (any, bool) {
	setting := trimToShape(site.WithoutServerValues(doc), settingShape()).(*ordered.Object)

	// The API adds a parameter's schema to the settings with its key, and a site need not repeat that. The schema may
	// also be the setting's own, so keep it if it is all that would make the setting secret without the parameter.
	schema := model.ToJSON(setting.Get("schema"))
	secrecy := model.ParseSecrecy(schema)
	isPublicAddition := setting.Has("add") && !secrecy.IsWrittenIn(model.ToJSON(setting.Get("value")))
	keepsSecret := secrecy != nil && !setting.Has("sealed") && !site.HasOnlyReferences(setting) && !isPublicAddition
	if slices.Contains(declared, string(schema)) && !keepsSecret {
		setting.RemoveValueForKey("schema")
	}

	// The encrypted text replaces the value. A schema with a single key only marks the setting as secret, which !sealed
	// implies.
	if setting.Has("sealed") {
		setting.RemoveValueForKey("value")
		if schema, ok := setting.Get("schema").(*ordered.Object); ok && len(schema.Keys()) == 1 {
			setting.RemoveValueForKey("schema")
		}
	}

	// The tag of a secret's file implies this schema.
	if _, isInFile := setting.Get("value").(yamldoc.Tagged); isInFile && string(schema) == `{"secret":true}` {
		setting.RemoveValueForKey("schema")
	}

	// A site deletes the settings that it owns and no longer declares. A mask keeps the stored value.
	if archive.MaskedFields("", setting) != nil {
		return yamldoc.Tagged{Tag: site.TagSetting, Value: setting}, doc.Has("site")
	}

	if setting.Has("value") {
		setting.SetValueForKey("value", withReferenceTags(setting.Get("value")))
	}

	switch keys := setting.Keys(); {
	case len(keys) == 2 && setting.Has("hosts") && setting.Has("publicKey"):
		list := ordered.New()
		list.SetValueForKey("select", setting.Get("hosts"))
		list.SetValueForKey("publicKey", setting.Get("publicKey"))
		return yamldoc.Tagged{Tag: site.TagHosts, Value: list}, true
	case len(keys) == 1 && (keys[0] == "hosts" || keys[0] == "sealed"):
		return yamldoc.Tagged{Tag: "!" + keys[0], Value: setting.Get(keys[0])}, true
	case slices.Equal(keys, []string{"value", "add"}):
		return yamldoc.Tagged{Tag: site.TagAdd, Value: setting.Get("value")}, true
	case !slices.ContainsFunc(keys, func(k string) bool { return k != "value" }):
		return setting.Get("value"), true
	}

	return yamldoc.Tagged{Tag: site.TagSetting, Value: setting}, true
}

// withReferenceTags returns a copy of a setting's value with !ref in place of each reference.
func withReferenceTags(v any) any {
	if key, ok := site.ReferencedKey(v); ok {
		return yamldoc.Tagged{Tag: site.TagRef, Value: key}
	}

	switch v := v.(type) {
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = withReferenceTags(v[i])
		}

		return out
	case *ordered.Object:
		out := ordered.New()
		for _, key := range v.Keys() {
			out.SetValueForKey(key, withReferenceTags(v.Get(key)))
		}

		return out
	}

	return v
}

// trimToShape returns v with only the fields that s allows, in the order of s. It also drops empty fields, except where
// an empty value means something different from no value.
func trimToShape(v any, s *yamldoc.Shape) any {
	if list, ok := v.([]any); ok && s.Item != nil {
		out := make([]any, len(list))
		for i := range list {
			out[i] = trimToShape(list[i], s.Item)
		}

		return out
	}

	object, ok := v.(*ordered.Object)
	if !ok || s.Fields == nil {
		return v
	}

	out := ordered.New()
	for _, key := range s.Keys {
		value := trimToShape(object.Get(key), s.Fields[key])
		fieldShape := s.Fields[key]

		// An empty value is kept if the field accepts any type or a second form, is a boolean, or is one of the optional
		// fields for which empty differs from unset.
		isOptional := site.OptionalFields()[key] || (fieldShape.Optional && fieldShape.Kind == "array")
		meaningful := fieldShape.Kind == "" || fieldShape.Or != nil || fieldShape.Kind == "boolean" || isOptional

		// An object with a "collection" is an entry of an application's resources, in which every value counts.
		if value != nil && (meaningful || !site.IsEmpty(value) || object.Has("collection")) {
			out.SetValueForKey(key, value)
		}
	}

	return out
}

// writeSeparately writes an object that has files. The result is a single YAML file if all contents can be inlined, and
// a directory otherwise.
func writeSeparately(o *site.Object, doc *ordered.Object, w siteWriter) error {
	if err := eachTree(o, w.tree); err != nil {
		return err
	}

	if err := includeIgnored(o, w.root.Name(), doc); err != nil {
		return err
	}

	whole := *o
	whole.Whole = true
	rest := slices.DeleteFunc(slices.Sorted(maps.Keys(o.Contents)), whole.IsInline)
	doc = whole.WithInlineContents(doc)
	if o.Type.Name == "application" {
		doc = shortenApplication(o.Type, doc)
	}

	if len(rest)+len(o.Trees) == 0 {
		return writeYAML(o.Path()+".yaml", doc, w.file)
	}

	if err := eachContent(o, rest, w.file); err != nil {
		return err
	}

	return writeYAML(path.Join(o.Path(), o.Type.Name+".yaml"), doc, w.file)
}

func writeYAML(name string, doc any, file func(string, []byte) error) error {
	text, err := yamldoc.Encode(doc)
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}

	return file(name, text)
}
