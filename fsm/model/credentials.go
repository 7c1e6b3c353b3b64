package model

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/internal/redact"
)

// Hidden reports whether only readers of secrets may see the value of a header or parameter: it is marked as secret, or
// its name suggests it.
func (p Pair) Hidden() bool { return p.Secret || redact.IsSecretHeader(p.Name) }

// IsMarkedSecret reports whether a JSON object declares its field key as secret. The object may be a setting, a
// parameter, a schema or a Pair, and its fields may be decoded or raw.
func IsMarkedSecret[V any](object map[string]V, key string) bool {
	// A mark covers the value, and the keywords of a schema that contain values.
	if !slices.Contains([]string{"value", "default", "const", "enum", "examples"}, key) {
		return false
	}

	mark := string(ToJSON(object["secret"]))
	if mark == "false" && redact.IsSecretHeader(strings.Trim(string(ToJSON(object["name"])), `"`)) {
		return true
	}

	return mark == "true" || string(ToJSON(object["password"])) == "true" || ParseSecrecy(ToJSON(object["schema"])) != nil
}
