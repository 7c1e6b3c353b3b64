package ordered

import (
	"encoding/json"
	"regexp"
	"strings"
)

// ParseValue interprets a value from the command line. Valid JSON becomes a number, boolean, list or object, except
// that a number stays a string if a template would print it differently. Anything else, including null and quoted
// strings, is returned unchanged as a string.
func ParseValue(text string) any {
	v, err := Decode([]byte(text))
	if _, isText := v.(string); err != nil || v == nil || isText || strings.TrimSpace(text) != text {
		return text
	}

	return withExactNumbers(v)
}

// withExactNumbers replaces numbers that templates print differently by strings: 3.10 would become 3.1, and 1e3 would
// become 1000.
func withExactNumbers(v any) any {
	switch v := v.(type) {
	case json.Number:
		if same := regexp.MustCompile(
			`^(0|-?[1-9][0-9]*|-?(0|[1-9][0-9]*)\.[0-9]{0,15}[1-9])$`); !same.MatchString(v.String()) {
			return v.String()
		}
	case []any:
		for i := range v {
			v[i] = withExactNumbers(v[i])
		}
	case *Object:
		for _, key := range v.Keys() {
			v.SetValueForKey(key, withExactNumbers(v.Get(key)))
		}
	}

	return v
}
