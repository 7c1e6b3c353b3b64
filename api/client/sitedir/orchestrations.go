package sitedir

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// isProcedure reports whether t is the orchestration or pipeline type. In a site, their lists have no position numbers,
// and their host groups are plain names.
func isProcedure(t model.Type) bool { return t.Name == "orchestration" || t.Name == "pipeline" }

func isGroupList(key string) bool { return key == "orderedHostGroup" || key == "orderedHostGroups" }

func isRank(key string) bool { return key == "position" || key == "order" }

// simplifyProcedure changes the shape of an orchestration or a pipeline to what a site writes.
func simplifyProcedure(s *yamldoc.Shape) {
	if s.Item != nil {
		simplifyProcedure(s.Item)
	}

	for _, key := range slices.Clone(s.Keys) {
		switch {
		case isRank(key):
			s.Remove(key)
		case isGroupList(key):
			s.Fields[key].Item = &yamldoc.Shape{Kind: "string", Doc: "The name of a host group."}
		default:
			simplifyProcedure(s.Fields[key])
		}
	}
}

// rewrite returns a deep copy of v, the value of key, in which change has replaced each value from the top down. List
// items are passed with an empty key. If change returns nil for a key, the key is removed.
func rewrite(key string, v any, change func(key string, v any) any) any {
	switch v := change(key, v).(type) {
	case []any:
		out := make([]any, len(v))
		for i := range v {
			out[i] = rewrite("", v[i], change)
		}

		return out
	case *ordered.Object:
		out := ordered.New()
		for _, key := range v.Keys() {
			if value := rewrite(key, v.Get(key), change); value != nil {
				out.SetValueForKey(key, value)
			}
		}

		return out
	default:
		return v
	}
}

// groupsAsNames is a change for rewrite that reduces host groups to their names.
func groupsAsNames(key string, v any) any {
	list, ok := v.([]any)
	if !ok || !isGroupList(key) {
		return v
	}

	names := make([]any, len(list))
	for i, item := range list {
		names[i] = field(field(item, "hostGroup"), "name")
	}

	return names
}

// namesAsGroups is the reverse of groupsAsNames.
func namesAsGroups(key string, v any) any {
	names, ok := v.([]any)
	if !ok || !isGroupList(key) {
		return v
	}

	list := make([]any, len(names))
	for i, name := range names {
		list[i], _ = ordered.Decode(model.ToJSON(map[string]any{"hostGroup": map[string]any{"name": name}})) // it is JSON
	}

	return list
}

// withoutRanks is a change for rewrite that removes the numbers by which the server has sorted a list.
func withoutRanks(key string, v any) any {
	if isRank(key) {
		return nil
	}

	return v
}

// checkProcedure walks n, which is part of an orchestration or pipeline in a site's YAML. It reports invalid selectors,
// and references to objects that the site does not define. top is the site's whole document.
func (r *siteReader) checkProcedure(top, n *yamldoc.Node) {
	for _, item := range n.Items {
		r.checkProcedure(top, item)
	}

	for _, key := range n.Keys {
		switch value := n.Fields[key]; {
		// Handlers and empty values are not checked.
		case key == "handlers", value.Kind == "null", value.Kind == "string" && value.Text() == "":
		case key == "query":
			r.checkSelector(value, value.Text())
		case key == "application", key == "orchestration", key == "webhook":
			r.checkNamed(top, value, key, value.Text())
		case key == "host":
			if env, _, ok := strings.Cut(value.Text(), "/"); ok {
				r.checkNamed(top, value, "environment", env)
			} else {
				r.Add(value, "host: write %.80q as ENVIRONMENT/HOST", value.Text())
			}
		case isGroupList(key):
			for _, group := range value.Items {
				r.checkNamed(top, group, "hostgroup", group.Text())
			}
		default:
			r.checkProcedure(top, value)
		}
	}
}

// checkNamed reports if the site has no object of a type with a name.
func (r *siteReader) checkNamed(top, at *yamldoc.Node, typeName, name string) {
	t, _ := model.TypeNamed(typeName)
	if all := cmp.Or(top.Get(t.Path), &yamldoc.Node{}); all.Fields[name] == nil {
		r.Add(at, "the site has no %s %.80q: %s", t.Title, name, chooseOrAdd(name, all.Keys, t.Path))
	}
}
