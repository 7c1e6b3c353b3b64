package sitedir

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/api/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Check returns a warning for each part of a folder that Apply ignores. server is nil if the organization does not
// exist. The error is Invalid if the folder contradicts itself.
func Check(local, server *Tree) (warnings []string, err error) {
	warnings = local.ignoredFiles()
	have := server.objectsByPath()
	below := map[string][]string{}
	for _, o := range local.all().Objects {
		if o.owner != nil {
			below[collection(o.owner, o.Type)] = append(below[collection(o.owner, o.Type)], o.name)
		}
	}

	for _, o := range local.Objects {
		old := ordered.New()
		if have[o.home] != nil {
			old = have[o.home].Doc
		}

		warnings = append(warnings, o.ignoredParts(old)...)
		for _, t := range model.TypesOf(o.Type.Name) {
			if !o.Doc.Has(t.Path) || !slices.Contains(o.Type.Computed, t.Path) {
				continue
			}

			listed := names(o.Doc.Get(t.Path))
			files := slices.Sorted(slices.Values(below[collection(o, t)]))
			edited := !slices.Equal(listed, names(old.Get(t.Path)))
			text := fmt.Sprintf("%s: %q is %q, but the files beside it describe %q", o.file, t.Path, listed, files)
			switch {
			case slices.Equal(listed, files):
			case o.Type.Name == "host" && edited:
				return nil, model.Errorf(model.Invalid, "%s: make them agree, or remove the field; nothing was done", text)
			case o.Type.Name == "host", edited && have[o.home] != nil:
				warnings = append(warnings, text+": the files count, so correct or remove the field")
			}
		}
	}

	return warnings, nil
}

func (t *Tree) ignoredFiles() (warnings []string) {
	for _, file := range t.ignored {
		warnings = append(warnings, file+" is ignored: the layout has no such file or folder")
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

// ignoredParts returns a warning for each field and file of an object that says something which Apply does not make
// true.
func (o *Object) ignoredParts(server *ordered.Object) (warnings []string) {
	for at := o.owner; at != nil; at = at.owner {
		if v := o.Doc.Get(at.Type.Name); at.owner != nil && !isEmpty(v) && v != at.name &&
			slices.Contains(o.Type.Computed, at.Type.Name) {
			warnings = append(warnings,
				fmt.Sprintf("%s: %q is ignored: the folder says that it is %q", o.file, at.Type.Name, at.name))
		}
	}

	if o.Doc.Has("locked") && !matches(server.Get("locked"), o.Doc.Get("locked")) {
		warnings = append(warnings, fmt.Sprintf(`%s: "locked" is ignored: use muster %s lock or unlock`, o.file, o.Type.Name))
	}

	for _, name := range []string{archive.GroupsFile, archive.QuotaFile} {
		if o.Contents[name] != nil {
			warnings = append(warnings,
				strings.TrimPrefix(o.home+"/", "/")+name+" is ignored: only muster organization import reads it")
		}
	}

	return warnings
}

// values returns all values in a document by path, like "settings/port/value".
func values(doc *ordered.Object) map[string]any {
	all := map[string]any{}
	var add func(at string, v any)
	add = func(at string, v any) {
		all[strings.TrimPrefix(at, "/")] = v
		switch v := v.(type) {
		case []any:
			for i, item := range v {
				name := strconv.Itoa(i)
				for _, id := range []string{"key", "name"} {
					if text, ok := field(item, id).(string); ok {
						name = text
					}
				}

				add(at+"/"+name, item)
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

// isMask reports whether a value stands for a secret, or for a URL with one.
func isMask(v any) bool {
	text, ok := v.(string)
	return ok && archive.MaskedFields("", text) != nil
}

// NeedsSecrets reports whether a folder has a value where the server's tree has a mask. Then only the secret can tell
// whether they differ.
func NeedsSecrets(local, server *Tree) bool {
	have := server.byPath()
	for _, o := range local.Objects {
		if have[o.home] == nil || archive.MaskedFields("", have[o.home].Doc) == nil {
			continue
		}

		ours := values(o.Doc)
		for at, v := range values(have[o.home].Doc) {
			if isMask(v) && ours[at] != nil && !isMask(ours[at]) {
				return true
			}
		}
	}

	return false
}

// MissingSecrets returns the secrets whose values neither the folder nor the same place on the server has, like
// "environments/Dev settings/password". server may be nil.
func MissingSecrets(local, server *Tree) (missing []string) {
	have := server.objectsByPath()
	for _, o := range local.Objects {
		ours := values(o.Doc)
		theirs := map[string]any{}
		if old := have[o.home]; old != nil && old.name == o.name { // another platform of a host has new settings
			theirs = values(old.Doc)
		}

		for key, setting := range items(o.Doc, "settings") {
			if at := "settings/" + key; isUnknownSecret(setting) && theirs[at] == nil {
				ours[at+"/value"] = archive.Mask
			}
		}

		for _, at := range slices.Sorted(maps.Keys(ours)) {
			if isMask(ours[at]) && theirs[at] == nil {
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

// Deletable returns the differences that may be applied. Without prune that is all but deletions. Secrets and hosts
// with machines are never pruned, since a folder cannot bring them back: kept has a message for each. The error is
// Conflict if an object would be deleted or replaced together with a secret.
func Deletable(all []Difference, prune bool) (out []Difference, kept []string, err error) {
	for _, d := range all {
		d.Fields = slices.DeleteFunc(slices.Clone(d.Fields), func(f Field) bool {
			secret := prune && f.extra && holdsSecret(items(d.server.Doc, f.list)[f.item])
			if secret {
				kept = append(kept, fmt.Sprintf("%s of %s is not pruned, since it is a secret: delete it with muster %s delete",
					f.Name, d.Title(), strings.TrimSuffix(f.list, "s")))
			}

			return secret
		})

		if (d.Extra() && !prune) || (d.Action == Update && len(d.Fields) == 0) {
			continue
		}

		lost := d.lostObjects()
		if i := slices.IndexFunc(lost, func(o *Object) bool { return o.Instance != nil }); i >= 0 {
			kept = append(kept,
				fmt.Sprintf(
					"%s is not pruned, since %s has a machine: add it to the folder, or use muster machine destroy or forget",
					d.Title(), lost[i].Title()))
			continue
		}

		for _, o := range lost {
			if name := d.lostSecret(o); name != "" {
				return nil, nil, model.Errorf(model.Conflict, "%s would be deleted with the secret %s of %s: "+
					"delete the secret first, or add it to the folder; nothing was done",
					d.Title(), name, o.Title())
			}
		}

		out = append(out, d)
	}

	return out, kept, nil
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
		for _, name := range order(o.Doc, list) {
			if o.embeds(list) && holdsSecret(byName[name]) && (d.local == nil || items(d.local.Doc, list)[name] == nil) {
				return list + "/" + name
			}
		}
	}

	return ""
}
