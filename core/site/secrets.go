package site

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/archive"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// MissingSecrets returns the paths of the secrets that a site's object declares without a value, and for which the
// server has no value to keep. server is its version of the object, or nil.
func (o *Object) MissingSecrets(server *Object) (missing []string) {
	unknown := archive.MaskedFields("", o.Doc)
	for key, setting := range Items(o.Doc, "settings") {
		if isUnknownSecret(setting) {
			unknown = append(unknown, "settings/"+key)
		}
	}

	var stored set
	if server != nil && server.Name == o.Name { // another platform of a host has new settings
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
