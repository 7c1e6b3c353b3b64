package sitedir

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"path"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// tagged is a value with a tag of YAML.
type tagged struct {
	tag   string
	value any
}

// WriteSite writes an organization that Fetch has read without secrets as a site with a name. It leaves out secrets
// that are not sealed, and enrolled hosts that have nothing of their own. Error: Conflict if the folder is not empty.
func (t *Tree) WriteSite(dir, site string) error {
	top := ordered.New()
	hosts := ordered.New()
	top.SetValueForKey("site", site)
	top.SetValueForKey("organization", t.Organization)
	docs := map[*Object]*ordered.Object{}
	var separate []*Object
	for _, o := range t.Objects {
		doc := o.siteDocument()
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

	separate = nameInLibrary(top, separate, docs)
	for _, o := range t.Objects {
		if o.Instance != nil && !slices.ContainsFunc(docs[o].Keys(), func(key string) bool { return key != "labels" }) {
			hosts.RemoveValueForKey(o.owner.name + "/" + o.name)
		}
	}

	if len(hosts.Keys()) > 0 {
		top.SetValueForKey("hosts", hosts)
	}

	return writeFolder(dir, false, false, func(
		file func(string, []byte) error, _ func(string) error, tree func(string, *filetree.Tree) error,
	) error {
		for _, o := range separate {
			if err := o.writeSeparately(docs[o], file, tree); err != nil {
				return err
			}
		}

		return writeYAML(SiteFile, top, file)
	})
}

// siteDocument returns the fields of an object as a site writes them.
func (o *Object) siteDocument() *ordered.Object {
	from := o.Doc.Clone()
	for _, key := range slices.Concat(o.Type.Computed, []string{o.Type.NameField, "settings"}) {
		from.RemoveValueForKey(key)
	}

	if o.Type.Name == "role" {
		from.SetValueForKey("hosts", from.Get("q"))
	}

	if isProcedure(o.Type) {
		from = rewrite("", from, groupsAsNames).(*ordered.Object)
	}

	doc := stated(from, objectShape(o.Type)).(*ordered.Object)
	settings := ordered.New()
	for _, key := range o.Type.Secrets {
		doc.RemoveValueForKey(key)
	}

	byKey := items(o.Doc, "settings")
	for _, key := range order(o.Doc, "settings") {
		s := stated(statedSetting(byKey[key]), settingShape()).(*ordered.Object)
		if s.Has("sealed") {
			s.RemoveValueForKey("value")
			if schema, ok := s.Get("schema").(*ordered.Object); ok && len(schema.Keys()) == 1 { // it only marks the secret
				s.RemoveValueForKey("schema")
			}
		}

		switch keys := s.Keys(); {
		case archive.MaskedFields("", s) != nil:
		case len(keys) == 1 && (keys[0] == "hosts" || keys[0] == "sealed"):
			settings.SetValueForKey(key, tagged{"!" + keys[0], s.Get(keys[0])})
		case !slices.ContainsFunc(s.Keys(), func(k string) bool { return k != "value" }):
			settings.SetValueForKey(key, s.Get("value"))
		default:
			settings.SetValueForKey(key, tagged{tagSetting, s})
		}
	}

	if len(settings.Keys()) > 0 {
		doc.SetValueForKey("settings", settings)
	}

	return doc
}

// stated returns the parts of a value that a shape has and that are not empty, in the order of the shape.
func stated(v any, s *shape) any {
	if list, ok := v.([]any); ok && s.item != nil {
		out := make([]any, len(list))
		for i := range list {
			out[i] = stated(list[i], s.item)
		}

		return out
	}

	from, ok := v.(*ordered.Object)
	if !ok || s.fields == nil {
		return v
	}

	out := ordered.New()
	for _, key := range s.keys {
		value := stated(from.Get(key), s.fields[key])
		inner := s.fields[key]
		meaningful := inner.kind == "" || inner.or != nil || inner.kind == "boolean" || optionalFields()[key]
		if value != nil && (meaningful || !isEmpty(value) || from.Has("collection")) {
			out.SetValueForKey(key, value)
		}
	}

	return out
}

// writeSeparately writes an object with files: as one file if all its contents can be in it, and else as a folder.
func (o *Object) writeSeparately(
	doc *ordered.Object, file func(string, []byte) error, tree func(string, *filetree.Tree) error,
) error {
	whole := *o
	whole.whole = true
	rest := slices.DeleteFunc(slices.Sorted(maps.Keys(o.Contents)), whole.isInline)
	doc = whole.withInlineContents(doc)
	if len(rest)+len(o.trees) == 0 {
		return writeYAML(o.home+".yaml", doc, file)
	}

	if err := o.eachContent(rest, file); err != nil {
		return err
	}

	if err := o.eachTree(tree); err != nil {
		return err
	}

	return writeYAML(path.Join(o.home, o.Type.Name+".yaml"), doc, file)
}

func writeYAML(name string, doc any, file func(string, []byte) error) error {
	var b bytes.Buffer
	out := yaml.NewEncoder(&b)
	out.SetIndent(2)
	if err := out.Encode(toYAML(doc)); err != nil {
		return fmt.Errorf("write %s: %w", name, err)
	}

	return file(name, b.Bytes())
}

func toYAML(v any) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode}
	switch v := v.(type) {
	case tagged:
		n = toYAML(v.value)
		n.Tag = v.tag
	case []any:
		n.Kind = yaml.SequenceNode
		for _, item := range v {
			n.Content = append(n.Content, toYAML(item))
		}
	case *ordered.Object:
		n.Kind = yaml.MappingNode
		for _, key := range v.Keys() {
			n.Content = append(n.Content, toYAML(key), toYAML(v.Get(key)))
		}
	case string:
		n.Tag = "!!str"
		n.Value = v
		if v == "<<" || strings.TrimLeft(v, " \t\n") != v { // the encoder indents such blocks wrongly
			n.Style = yaml.DoubleQuotedStyle
		}
	case json.Number:
		n = ordered.NumberToYAML(v)
	default:
		n.Value = string(model.ToJSON(v))
	}

	return n
}
