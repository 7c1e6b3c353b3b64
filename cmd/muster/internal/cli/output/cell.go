package output

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/internal/exactjson"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Parse decodes a document for Field and Cell, keeping numbers exact. It returns nil for invalid JSON.
func Parse(doc json.RawMessage) any {
	var v any
	if err := exactjson.Decode(doc, &v); err != nil {
		return nil // prints empty cells; -o json shows the document
	}

	return v
}

// Field returns the value at a dot-separated path in a decoded JSON document, formatted for a table cell. It returns ""
// if there is no such value.
func Field(v any, path string) string {
	for name := range strings.SplitSeq(path, ".") {
		m, ok := v.(map[string]any)
		if !ok {
			return ""
		}

		v = m[name]
	}

	if labels, ok := v.(map[string]any); ok && path == "labels" {
		return labelsCell(labels)
	}

	if driver, ok := v.(map[string]any); ok && path == "driver" {
		return Cell(firstOf(driver, "name", "className"))
	}

	return Cell(v)
}

// Cell formats a decoded JSON value for a table. A list of strings or named objects becomes names separated by commas,
// and another list of objects becomes its length. Other values except strings and null are printed as JSON.
func Cell(v any) string {
	switch v := v.(type) {
	case nil:
		return ""
	case string:
		return v
	case []any:
		if events, ok := subscribedEvents(v); ok {
			return strings.Join(events, ",")
		}

		var texts []string
		objects := 0
		for _, e := range v {
			m, isObject := e.(map[string]any)
			if isObject {
				objects++
				e = firstOf(m, "name", "username", "key")
			}

			// For an element that is not an object, m is nil and adds no suffix.
			if s, ok := e.(string); ok {
				texts = append(texts, s+map[bool]string{true: " (invited)"}[m["invited"] == true])
			}
		}

		if len(texts) == len(v) {
			return strings.Join(texts, ",")
		}

		if objects > 0 {
			return fmt.Sprintf("%d items", len(v))
		}
	}

	b, err := json.Marshal(v)
	if err != nil {
		return fmt.Sprint(v)
	}

	return string(b)
}

func firstOf(m map[string]any, names ...string) any {
	for _, n := range names {
		if v, ok := m[n]; ok {
			return v
		}
	}

	return nil
}

// OneLine replaces newlines, tabs and other control characters with spaces, so that text from other users cannot
// manipulate the terminal.
func OneLine(s string) string {
	return strings.Map(func(r rune) rune {
		if r < ' ' || (r >= 0x7f && r < 0xa0) {
			return ' '
		}

		return r
	}, s)
}

// labelsCell formats labels as the commands take them.
func labelsCell(labels map[string]any) string {
	pairs := slicesx.Map(slices.Sorted(maps.Keys(labels)), func(key string) string {
		return key + "=" + Cell(labels[key])
	})
	return strings.Join(pairs, ",")
}

// subscribedEvents returns the names of the active events in a decoded list of model.NotifiableView. It returns false
// for any other list.
func subscribedEvents(views []any) (names []string, ok bool) {
	for _, view := range views {
		fields, _ := view.(map[string]any)
		actionType, isView := fields["actionType"].(string)
		if !isView || fields["active"] == nil {
			return nil, false
		}

		if event, _ := model.FindNoticeEvent(actionType); fields["active"] == true {
			names = append(names, event.Name)
		}
	}

	return names, true
}
