package spec

import (
	"net/url"
	"slices"
	"strings"
)

// Matcher finds the route for a path. It is safe for concurrent use.
type Matcher struct{ root *node }

type node struct {
	literal map[string]*node
	param   map[string]*node // by parameter name
	rest    map[string]Route // by method: routes whose last parameter takes the rest of the path
	restKey string
	routes  map[string]Route // by method
}

func newNode() *node {
	return &node{
		literal: map[string]*node{},
		param:   map[string]*node{},
		rest:    map[string]Route{},
		routes:  map[string]Route{},
	}
}

// NewMatcher returns a matcher. Literals take precedence over parameters. Of two routes with the same method and path
// the first counts: a rename (PUT with a final slash) is the same as an update, since final slashes are ignored.
func NewMatcher(routes []Route) *Matcher {
	m := &Matcher{root: newNode()}
	for _, r := range routes {
		m.add(r)
	}

	return m
}

func (m *Matcher) add(r Route) {
	n := m.root
	for seg := range strings.SplitSeq(r.Pattern, "/") {
		if seg == "" {
			continue
		}

		name, isParam := strings.CutPrefix(seg, "{")
		name = strings.TrimSuffix(name, "}")
		if long, ok := strings.CutSuffix(name, "..."); isParam && ok {
			n.restKey = long
			if _, taken := n.rest[r.Method]; !taken {
				n.rest[r.Method] = r
			}

			return
		}

		next := n.literal
		if isParam {
			next = n.param
			seg = name
		}

		if next[seg] == nil {
			next[seg] = newNode()
		}

		n = next[seg]
	}

	if _, taken := n.routes[r.Method]; !taken {
		n.routes[r.Method] = r
	}
}

// Match returns the route for the path segments, and the path parameters. If there is no route for the method, allowed
// has the methods of the path, or nothing if the path is unknown.
func (m *Matcher) Match(
	method string, segments []string,
) (route Route, params map[string]string, allowed []string, ok bool) {
	params = map[string]string{}
	seen := map[string]bool{}
	route, ok = m.root.find(method, segments, params, seen)
	if ok {
		return route, params, nil, true
	}

	for k := range seen {
		allowed = append(allowed, k)
	}

	slices.Sort(allowed)
	return Route{}, nil, allowed, false
}

func (n *node) find(method string, segs []string, params map[string]string, seen map[string]bool) (Route, bool) {
	if len(segs) == 0 {
		for k := range n.routes {
			seen[k] = true
		}

		r, ok := n.routes[method]
		return r, ok
	}

	if next := n.literal[segs[0]]; next != nil {
		if r, ok := next.find(method, segs[1:], params, seen); ok {
			return r, true
		}
	}

	for name, next := range n.param {
		if r, ok := next.find(method, segs[1:], params, seen); ok {
			params[name] = segs[0]
			return r, true
		}
	}

	if n.restKey != "" {
		for k := range n.rest {
			seen[k] = true
		}

		if r, ok := n.rest[method]; ok {
			params[n.restKey] = strings.Join(segs, "/")
			return r, true
		}
	}

	return Route{}, false
}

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

// Path replaces the parameters in a pattern by their escaped values; {name...} keeps its slashes. Parameters without a
// value remain.
func Path(pattern string, params map[string]string) string {
	segs := strings.Split(pattern, "/")
	for i, s := range segs {
		name, ok := strings.CutPrefix(s, "{")
		if !ok {
			continue
		}

		name = strings.TrimSuffix(name, "}")
		name, long := strings.CutSuffix(name, "...")
		v, ok := params[name]
		switch {
		case !ok:
		case long:
			parts := strings.Split(v, "/")
			for j, p := range parts {
				parts[j] = escape(p)
			}

			segs[i] = strings.Join(parts, "/")
		default:
			segs[i] = escape(v)
		}
	}

	return strings.Join(segs, "/")
}

// escape encodes one segment. "." and ".." need no escape, since the server does not interpret them.
func escape(s string) string { return url.PathEscape(s) }
