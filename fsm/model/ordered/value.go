package ordered

import (
	"encoding/json"
	"regexp"
	"strings"
)

// ParseValue parses a value of a command line as JSON if templates print that with the same characters, else it is a
// string. null and quoted strings are strings.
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
