package sitedir

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Check returns a warning for each part of the local directory that Apply would ignore. server is nil if the
// organization does not exist. Check returns an Invalid error if the directory contradicts itself.
func Check(local, server *Tree) (warnings []string, err error) {
	warnings = local.ignoredFiles()
	onServer := server.objectsByPath()
	childNames := map[string][]string{} // object names by collection path
	for _, o := range local.all().Objects {
		if o.owner != nil {
			childNames[collection(o.owner, o.Type)] = append(childNames[collection(o.owner, o.Type)], o.name)
		}
	}

	for _, o := range local.Objects {
		exists := onServer[o.home] != nil
		serverDoc := ordered.New()
		if exists {
			serverDoc = onServer[o.home].Doc
		}

		if err := o.checkMode(serverDoc); err != nil {
			if exists {
				return nil, err
			}

			warnings = append(warnings, err.Error()) // a new host has no agent yet
		}

		warnings = append(warnings, o.ignoredParts(serverDoc)...)
		mismatches, err := o.checkChildLists(childNames, serverDoc, exists)
		if err != nil {
			return nil, err
		}

		warnings = append(warnings, mismatches...)
	}

	return warnings, nil
}

// checkMode returns an Invalid error if a host's document says that it is observed, but the server manages it. Apply
// doesn't set the mode, so it would change a machine that the author believes to be safe.
func (o *Object) checkMode(serverDoc *ordered.Object) error {
	if o.Type.Name != "host" || o.Doc.Get("observed") != true || serverDoc.Get("observed") == true {
		return nil
	}

	return model.Errorf(model.Invalid,
		`%s: "observed" is true, but the host is managed: run muster host observe %s, or remove the field`, o.file, o.name)
}

// checkChildLists compares the lists of child names in the object's document, such as a host's applications, with the
// files that describe those children. members holds the names in the files, by collection path. exists reports whether
// the server has the object.
//
// The server computes these lists, so editing one has no effect, and a mismatch is worth a warning. For an edited list
// of a host it is an Invalid error.
func (o *Object) checkChildLists(
	members map[string][]string, serverDoc *ordered.Object, exists bool,
) ([]string, error) {
	var warnings []string
	for _, t := range model.TypesOf(o.Type.Name) {
		if !o.Doc.Has(t.Path) || !slices.Contains(o.Type.Computed, t.Path) {
			continue
		}

		listed := names(o.Doc.Get(t.Path))
		described := slices.Sorted(slices.Values(members[collection(o, t)]))
		if slices.Equal(listed, described) {
			continue
		}

		// A list that still equals the server's is merely out of date.
		edited := !slices.Equal(listed, names(serverDoc.Get(t.Path)))
		text := fmt.Sprintf("%s: %q is %q, but the files beside it describe %q", o.file, t.Path, listed, described)
		switch {
		case o.Type.Name == "host" && edited:
			return nil, model.Errorf(model.Invalid, "%s: make them agree, or remove the field; nothing was done", text)
		case o.Type.Name == "host", edited && exists:
			warnings = append(warnings, text+": the files count, so correct or remove the field")
		}
	}

	return warnings, nil
}

func (t *Tree) ignoredFiles() (warnings []string) {
	for _, file := range t.ignored {
		warnings = append(warnings, file+" is ignored: the layout has no such file or directory")
	}

	return warnings
}

// UnusedParts returns a message for each file and each part of a document that has no effect.
func (t *Tree) UnusedParts() []string {
	all := t.ignoredFiles()
	for _, o := range t.Objects {
		for _, text := range o.UnusedParts() {
			all = append(all, o.file+": "+text)
		}
	}

	return all
}

// objectsByPath is byPath for a tree that may be nil.
func (t *Tree) objectsByPath() map[string]*Object {
	if t == nil {
		return nil
	}

	return t.byPath()
}

// names returns the sorted strings of a list, or of a field with one name.
func names(v any) (all []string) {
	list, ok := v.([]any)
	if !ok && !isEmpty(v) {
		list = []any{v}
	}

	for _, item := range list {
		all = append(all, fmt.Sprint(item))
	}

	slices.Sort(all)
	return all
}

// ignoredParts returns a warning for each field and file of the object that Apply ignores. server is the object's
// document on the server.
func (o *Object) ignoredParts(server *ordered.Object) (warnings []string) {
	for at := o.owner; at != nil; at = at.owner {
		if v := o.Doc.Get(at.Type.Name); at.owner != nil && !isEmpty(v) && v != at.name &&
			slices.Contains(o.Type.Computed, at.Type.Name) {
			warnings = append(warnings,
				fmt.Sprintf("%s: %q is ignored: its directory says that it is %q", o.file, at.Type.Name, at.name))
		}
	}

	if o.Doc.Has("locked") && !matches(server.Get("locked"), o.Doc.Get("locked")) {
		warnings = append(warnings, fmt.Sprintf(`%s: "locked" is ignored: use muster %s lock or unlock`, o.file, o.Type.Name))
	}

	for _, name := range []string{archive.GroupsFile, archive.QuotaFile, archive.SharesFile} {
		if o.Contents[name] != nil {
			warnings = append(warnings,
				strings.TrimPrefix(o.home+"/", "/")+name+" is ignored: only muster org import reads it")
		}
	}

	return warnings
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
