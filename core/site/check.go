package site

import (
	"fmt"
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

	return append(warnings, t.all().warnings...)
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

// UnreadSecrets returns the paths of the masked secrets of a site that was read without its secrets.
func (t *Tree) UnreadSecrets() (paths []string) {
	if !t.all().hasUnread {
		return nil
	}

	for _, o := range t.Objects {
		paths = append(paths, o.missingSecrets(nil)...)
	}

	return paths
}

// missingSecrets returns the paths of the secrets that a site's object declares without a value, and for which the
// server has no value to keep. server is its version of the object, or nil.
func (o *Object) missingSecrets(server *Object) (missing []string) {
	unknown := archive.MaskedFields("", o.Doc)
	for key, setting := range items(o.Doc, "settings") {
		if isUnknownSecret(setting) {
			unknown = append(unknown, "settings/"+key)
		}
	}

	var stored set
	if server != nil && server.name == o.name { // another platform of a host has new settings
		stored = newSet(archive.MaskedFields("", server.Doc))
	}

	for _, at := range slices.Compact(slices.Sorted(slices.Values(unknown))) {
		if !stored[at] {
			missing = append(missing, strings.TrimPrefix(o.home+"/"+at, "/"))
		}
	}

	return missing
}

// holdsSecret reports whether a setting or parameter has a value of which at least a part is secret.
func holdsSecret(item *ordered.Object) bool {
	v := item.Get("value")
	return v != nil && (archive.MaskedFields("", v) != nil || model.ParseSecrecy(model.ToJSON(item.Get("schema"))) != nil)
}
