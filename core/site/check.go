package site

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// IgnoredFiles returns a warning for each file in a site that has no effect.
func (t *Tree) IgnoredFiles() (warnings []string) {
	for _, file := range t.ignored {
		warnings = append(warnings, file+" is ignored: the layout has no such file or directory")
	}

	return warnings
}

// objectsByPath is byPath for a tree that may be nil.
func (t *Tree) objectsByPath() map[string]*Object {
	if t == nil {
		return nil
	}

	return t.byPath()
}

// names returns the strings of a list, or of a field with one name.
func names(v any) (all []string) {
	list, ok := v.([]any)
	if !ok && !isEmpty(v) {
		list = []any{v}
	}

	for _, item := range list {
		all = append(all, fmt.Sprint(item))
	}

	return all
}

// flatten flattens a document into a map from paths, such as "settings/port/value", to values. Nested objects and lists
// get an entry too.
func flatten(doc *ordered.Object) map[string]any {
	all := map[string]any{}
	var add func(at string, v any)
	add = func(at string, v any) {
		all[strings.TrimPrefix(at, "/")] = v
		switch v := v.(type) {
		case []any:
			for i, item := range v {
				add(at+"/"+archive.ItemName(item, i), item)
			}
		case *ordered.Object:
			for _, key := range v.Keys() {
				add(at+"/"+key, v.Get(key))
			}
		}
	}

	add("", doc)
	return all
}

// isMask reports whether v is the placeholder for a hidden secret, or a URL that contains the placeholder.
func isMask(v any) bool {
	text, ok := v.(string)
	return ok && archive.MaskedFields("", text) != nil
}

// NeedsSecrets reports whether the local tree has a real value where the server's tree has a mask. In that case the
// caller must fetch the secrets to find out whether the two differ.
func NeedsSecrets(local, server *Tree) bool {
	have := server.byPath()
	for _, o := range local.Objects {
		if have[o.home] == nil || archive.MaskedFields("", have[o.home].Doc) == nil {
			continue
		}

		ours := flatten(o.Doc)
		for at, v := range flatten(have[o.home].Doc) {
			if isMask(v) && ours[at] != nil && !isMask(ours[at]) {
				return true
			}
		}
	}

	return false
}

// MissingSecrets returns the paths of the secrets that would have no value after Apply, such as "environments/Dev
// settings/password". These are masked or absent locally, and the server has no value to keep. server may be nil.
func MissingSecrets(local, server *Tree) (missing []string) {
	onServer := server.objectsByPath()
	for _, o := range local.Objects {
		localValues := flatten(o.Doc)
		serverValues := map[string]any{}
		if old := onServer[o.home]; old != nil && old.name == o.name { // another platform of a host has new settings
			serverValues = flatten(old.Doc)
		}

		for key, setting := range items(o.Doc, "settings") {
			if at := "settings/" + key; isUnknownSecret(setting) && serverValues[at] == nil {
				localValues[at+"/value"] = archive.Mask
			}
		}

		for _, at := range slices.Sorted(maps.Keys(localValues)) {
			if isMask(localValues[at]) && serverValues[at] == nil {
				missing = append(missing, strings.TrimSpace(o.home+" "+strings.TrimSuffix(at, "/value")))
			}
		}
	}

	return missing
}

// holdsSecret reports whether a setting or parameter has a value of which at least a part is secret.
func holdsSecret(item *ordered.Object) bool {
	v := item.Get("value")
	return v != nil && (archive.MaskedFields("", v) != nil || model.ParseSecrecy(model.ToJSON(item.Get("schema"))) != nil)
}

// lostObjects returns the objects of the server that applying the difference deletes or replaces.
func (d *Difference) lostObjects() []*Object {
	if d.Action == Update && d.local.Type.Single && d.local.name != d.server.name {
		return []*Object{d.server}
	}

	return slices.DeleteFunc(slices.Clone(d.all), func(o *Object) bool { return !o.within(d.server) })
}

// lostSecret returns a secret of a lost object that its replacement does not have, or "".
func (d *Difference) lostSecret(o *Object) string {
	for _, list := range []string{"settings", "parameters"} {
		byName := items(o.Doc, list)
		for _, name := range itemNames(o.Doc, list) {
			if o.embeds(list) && holdsSecret(byName[name]) && (d.local == nil || items(d.local.Doc, list)[name] == nil) {
				return list + "/" + name
			}
		}
	}

	return ""
}
