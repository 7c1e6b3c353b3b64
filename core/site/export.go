package site

import (
	"fmt"
	"maps"
	"os"
	"path"
	"slices"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/core/appyaml"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// WriteSite writes the tree to dir as a site with the given name. The tree must come from DecodeExport. Unless
// ExtractSecrets was called, it omits the secrets that are not sealed, and the hosts with a machine that have
// nothing but labels. If dir is not empty, the error has the code Conflict.
//
// A site is a directory of YAML files with muster.yaml at the top. A sealed secret is encrypted for the server, so it
// is safe to write.
func (t *Tree) WriteSite(dir, site string) error {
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

	if err := t.secrets.write(w); err != nil {
		return err
	}

	return t.writeDocuments(w, site)
}

// writeDocuments writes muster.yaml, and the objects that have files of their own.
func (t *Tree) writeDocuments(w siteWriter, site string) error {
	top := ordered.New()
	top.SetValueForKey("site", site)
	top.SetValueForKey("organization", t.Organization)

	hosts := ordered.New()
	docs, separate := t.nestDocuments(top, hosts)

	// Unmodified copies of built-in applications are only listed by name.
	separate = nameInLibrary(top, separate, docs)

	// A host's document is only complete now that its applications have been nested in it. An export with secrets
	// is for another cluster, which needs every host, because labels select roles.
	isNotLabels := func(key string) bool { return key != "labels" }
	for _, o := range t.Objects {
		if t.secrets == nil && o.wantsMachine && !slices.ContainsFunc(docs[o].Keys(), isNotLabels) {
			hosts.RemoveValueForKey(o.owner.name + "/" + o.name)
		}
	}

	if len(hosts.Keys()) > 0 {
		top.SetValueForKey("hosts", hosts)
	}

	for _, o := range separate {
		if err := o.writeSeparately(docs[o], w); err != nil {
			return err
		}
	}

	return writeYAML(SiteFile, top, w.file)
}

// ExportWarnings names what a site can't express about an export: an application that a host has only through a
// role, but with settings or services of its own.
func (t *Tree) ExportWarnings() (warnings []string) {
	for _, o := range t.Objects {
		if isByRole(o) {
			warnings = append(warnings, o.Title()+" has its own settings or services, so the site installs it directly: "+
				"once you apply the site, the host keeps the application even if it leaves the role")
		}
	}

	return warnings
}

// DeclaredIDs returns the IDs of the objects and settings in the server's tree t that a site declares.
func (t *Tree) DeclaredIDs(site *Tree) (ids []string) {
	onServer := t.byPath()
	for _, o := range site.Objects {
		server := onServer[o.home]
		if server == nil {
			continue
		}

		if o.owner != nil {
			ids = append(ids, idIn(server.Doc))
		}

		declared := items(o.Doc, "settings")
		for key, setting := range items(server.Doc, "settings") {
			if declared[key] != nil {
				ids = append(ids, idIn(setting))
			}
		}
	}

	slices.Sort(ids)
	return ids
}

// nestDocuments converts each object to its site form and nests it in its owner's document. The organization's fields
// go into top, and hosts go into hosts. It returns all documents, and the objects that have files, which are not nested
// because they are written separately.
func (t *Tree) nestDocuments(top, hosts *ordered.Object) (docs map[*Object]*ordered.Object, separate []*Object) {
	docs = map[*Object]*ordered.Object{}
	declared := t.parameterSchemas()
	for _, o := range t.Objects {
		doc := o.siteDocument(declared)
		docs[o] = doc
		switch {
		case o.owner == nil:
			for _, key := range doc.Keys() {
				top.SetValueForKey(key, doc.Get(key))
			}

			docs[o] = top
		case o.Type.Files:
			separate = append(separate, o)
		case o.Type.Name == "host":
			hosts.SetValueForKey(o.owner.name+"/"+o.name, doc)
		// A host's platform or distribution is nested directly, with its name as a field.
		case o.Type.Single:
			doc.SetValueForKey("name", o.name)
			docs[o.owner].SetValueForKey(o.Type.Path, doc)
		default:
			if !docs[o.owner].Has(o.Type.Path) {
				docs[o.owner].SetValueForKey(o.Type.Path, ordered.New())
			}

			docs[o.owner].Get(o.Type.Path).(*ordered.Object).SetValueForKey(o.name, doc)
		}
	}

	return docs, separate
}

// parameterSchemas returns the schemas of all parameters as JSON, by key.
func (t *Tree) parameterSchemas() map[string][]string {
	schemas := map[string][]string{}
	for _, o := range t.Objects {
		parameters, _ := o.Doc.Get("parameters").([]any)
		for _, parameter := range parameters {
			key, _ := field(parameter, "key").(string)
			schemas[key] = append(schemas[key], string(model.ToJSON(field(parameter, "schema"))))
		}
	}

	return schemas
}

// siteDocument converts the object's API document to the form used in a site. It omits the name, computed and empty
// fields, and the values of secrets. Settings become a map, in which each setting has its shortest form: a plain value,
// !hosts, !sealed, or else !setting. declared is the result of parameterSchemas.
func (o *Object) siteDocument(declared map[string][]string) *ordered.Object {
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

	byKey := items(o.Doc, "settings")
	for _, key := range itemNames(o.Doc, "settings") {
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
	setting := trimToShape(withoutServerValues(doc), settingShape()).(*ordered.Object)

	// The API adds a parameter's schema to the settings with its key, and a site need not repeat that. The schema may
	// also be the setting's own, so keep it if it is all that would make the setting secret without the parameter.
	schema := model.ToJSON(setting.Get("schema"))
	keepsSecret := model.ParseSecrecy(schema) != nil && !setting.Has("sealed") && !hasOnlyReferences(setting)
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
		return yamldoc.Tagged{Tag: tagSetting, Value: setting}, doc.Has("site")
	}

	if setting.Has("value") {
		setting.SetValueForKey("value", withReferenceTags(setting.Get("value")))
	}

	switch keys := setting.Keys(); {
	case len(keys) == 1 && (keys[0] == "hosts" || keys[0] == "sealed"):
		return yamldoc.Tagged{Tag: "!" + keys[0], Value: setting.Get(keys[0])}, true
	case !slices.ContainsFunc(keys, func(k string) bool { return k != "value" }):
		return setting.Get("value"), true
	}

	return yamldoc.Tagged{Tag: tagSetting, Value: setting}, true
}

// withReferenceTags returns a copy of a setting's value with !ref in place of each reference.
func withReferenceTags(v any) any {
	if key, ok := referencedKey(v); ok {
		return yamldoc.Tagged{Tag: tagRef, Value: key}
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

// referencedKey returns the key that v refers to, and whether v is a reference.
func referencedKey(v any) (string, bool) {
	key, ok := field(v, model.ReferenceField).(string)
	return key, ok && len(v.(*ordered.Object).Keys()) == 1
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
		isOptional := optionalFields()[key] || (fieldShape.Optional && fieldShape.Kind == "array")
		meaningful := fieldShape.Kind == "" || fieldShape.Or != nil || fieldShape.Kind == "boolean" || isOptional

		// An object with a "collection" is an entry of an application's resources, in which every value counts.
		if value != nil && (meaningful || !isEmpty(value) || object.Has("collection")) {
			out.SetValueForKey(key, value)
		}
	}

	return out
}

// writeSeparately writes an object that has files. The result is a single YAML file if all contents can be inlined, and
// a directory otherwise.
func (o *Object) writeSeparately(doc *ordered.Object, w siteWriter) error {
	if err := o.eachTree(w.tree); err != nil {
		return err
	}

	if err := o.includeIgnored(w.root.Name(), doc); err != nil {
		return err
	}

	whole := *o
	whole.whole = true
	rest := slices.DeleteFunc(slices.Sorted(maps.Keys(o.Contents)), whole.isInline)
	doc = whole.withInlineContents(doc)
	if o.Type.Name == "application" {
		doc = shortenApplication(o.Type, doc)
	}

	if len(rest)+len(o.trees) == 0 {
		return writeYAML(o.home+".yaml", doc, w.file)
	}

	if err := o.eachContent(rest, w.file); err != nil {
		return err
	}

	return writeYAML(path.Join(o.home, o.Type.Name+".yaml"), doc, w.file)
}

func writeYAML(name string, doc any, file func(string, []byte) error) error {
	text, err := yamldoc.Encode(doc)
	if err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}

	return file(name, text)
}
