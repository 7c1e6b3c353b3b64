package spec

import (
	"net/url"
	"strings"
)

// SplitPath splits an escaped path at slashes, then decodes each segment. It ignores empty segments, so final and
// double slashes do not matter (contract section 1.1).
func SplitPath(escaped string) ([]string, error) {
	var segs []string
	for s := range strings.SplitSeq(escaped, "/") {
		if s == "" {
			continue
		}

		seg, err := url.PathUnescape(s)
		if err != nil {
			return nil, err
		}

		segs = append(segs, seg)
	}

	return segs, nil
}

// Path fills in the parameters of a route pattern with their escaped values. The value of a {name...} parameter may
// span several segments, so its slashes are not escaped. Parameters that have no value are left in place.
func Path(pattern string, params map[string]string) string {
	segments := strings.Split(pattern, "/")
	for i, segment := range segments {
		name, ok := strings.CutPrefix(segment, "{")
		if !ok {
			continue
		}

		name = strings.TrimSuffix(name, "}")
		name, spansSegments := strings.CutSuffix(name, "...")
		value, ok := params[name]
		switch {
		case !ok:
		case spansSegments:
			parts := strings.Split(value, "/")
			for j, p := range parts {
				parts[j] = escape(p)
			}

			segments[i] = strings.Join(parts, "/")
		default:
			segments[i] = escape(value)
		}
	}

	return strings.Join(segments, "/")
}

// escape encodes one segment. "." and ".." need no escaping, because the server does not interpret them.
func escape(s string) string { return url.PathEscape(s) }

// OpenPath returns the path of a route in the OpenAPI document: without double and final slashes, and without the dots
// of a parameter that takes the rest.
func (r Route) OpenPath() string {
	var segs []string
	for seg := range strings.SplitSeq(r.Pattern, "/") {
		if seg != "" {
			segs = append(segs, strings.Replace(seg, "...}", "}", 1))
		}
	}

	return "/" + strings.Join(segs, "/")
}
