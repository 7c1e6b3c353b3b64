package archive

import (
	"strconv"
	"strings"

	"github.com/muster-hq/muster/fsm/model/ordered"
)

// Mask replaces a secret in a document (docs/reference/api-contract.md, section 1.3).
const Mask = "********"

// MaskedFields returns the paths of the masked secrets in a decoded JSON value, such as "token", "settings/port" or
// "headers/Authorization". at is the path of v itself.
func MaskedFields(at string, v any) (names []string) {
	// Every value below a key gets a copy of its path, so a huge key would multiply the size of a document.
	const maxPath = 1000
	at = at[:min(len(at), maxPath)]

	switch v := v.(type) {
	case string:
		if v == Mask || strings.Contains(v, ":"+Mask+"@") { // a password in a URL
			return []string{strings.TrimSuffix(at, "/value")}
		}
	case []any:
		for i, item := range v {
			names = append(names, MaskedFields(at+"/"+ItemName(item, i), item)...)
		}
	case *ordered.Object:
		for _, key := range v.Keys() {
			names = append(names, MaskedFields(strings.TrimPrefix(at+"/"+key, "/"), v.Get(key))...)
		}
	}

	return names
}

// ItemName returns the path segment that identifies a list item: its name, or else its key, or else its index.
func ItemName(item any, index int) string {
	if o, ok := item.(*ordered.Object); ok {
		for _, field := range []string{"name", "key"} {
			if name, ok := o.Get(field).(string); ok {
				return name
			}
		}
	}

	return strconv.Itoa(index)
}

// RenameOrganization changes the organization's name in the links of a document's settings.
func RenameOrganization(doc *ordered.Object, from, to string) {
	settings, _ := doc.Get("settings").([]any)
	for _, item := range settings {
		setting, ok := item.(*ordered.Object)
		if !ok {
			continue
		}

		link, _ := setting.Get("link").(string)
		if rest, ok := strings.CutPrefix(strings.TrimPrefix(link, "/"), "organizations/"+from+"/"); ok {
			setting.SetValueForKey("link", "organizations/"+to+"/"+rest)
		}
	}
}
