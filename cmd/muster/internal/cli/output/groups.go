package output

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/ordered"
)

// WithGroupLabels returns a JSON document in which ComodIT's name for the deployers is replaced with ours. The API's
// groups, API keys and organizations keep that name for ComodIT's client.
func WithGroupLabels(doc json.RawMessage) json.RawMessage {
	if !bytes.Contains(doc, model.ToJSON(model.GroupDeployers)) {
		return doc
	}

	value, err := ordered.Decode(doc)
	if err != nil || !labelGroups(value) {
		return doc
	}

	return model.ToJSON(value)
}

// labelGroups modifies a decoded document for WithGroupLabels, and reports whether it has changed anything. It
// recognizes objects by their fields, so that a host or a setting with the same name stays as it is.
func labelGroups(value any) (changed bool) {
	children, _ := value.([]any)
	if object, ok := value.(*ordered.Object); ok {
		changed = labelOwnGroups(object)
		for _, key := range object.Keys() {
			children = append(children, object.Get(key))
		}
	}

	for _, child := range children {
		changed = labelGroups(child) || changed
	}

	return changed
}

func labelOwnGroups(object *ordered.Object) bool {
	label := model.GroupLabel(model.GroupDeployers)
	groups, _ := object.Get("groups").([]any)
	isStoredName := func(name any) bool { return name == model.GroupDeployers }
	switch {
	case object.Has("applicationKeys") && isStoredName(object.Get("name")):
		object.SetValueForKey("name", label)
	case object.Has("method") && object.Has("creator") && isStoredName(object.Get("group")):
		object.SetValueForKey("group", label)
	case object.Has("environments") && slices.ContainsFunc(groups, isStoredName):
		groups[slices.IndexFunc(groups, isStoredName)] = label
	default:
		return false
	}

	return true
}
