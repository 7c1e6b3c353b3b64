package plan

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// maxDriftValue is the length in characters of a value in the text of a difference.
const maxDriftValue = 120

// Differences returns a phrase, such as "mode 0600 instead of 0644", for each attribute in which a drifted resource
// differs from its desired state.
func Differences(drift *model.DriftRow) []string {
	var want, observed map[string]any
	if json.Unmarshal(drift.Expected, &want) != nil || json.Unmarshal(drift.Observed, &observed) != nil {
		return []string{"it differs"}
	}

	if reason := IneffectiveReason(drift); reason != "" {
		return []string{reason}
	}

	out := []string{}
	for _, key := range slices.Sorted(maps.Keys(want)) {
		phrase := describeDifference(resourcetype.DeclaredAttribute(drift.Type, key), want[key], observed[key])
		if drift.Type == "sudoers" && key == "content" && want[key] != resourcetype.Mask { // there is no diff to ask for
			phrase = cmp.Or(listChanges(key, linesOf(want[key]), linesOf(observed[key])), phrase)
		}

		// For a file's content, the agent may report how many lines differ.
		added, counted := observed["linesAdded"].(float64)
		if removed, ok := observed["linesRemoved"].(float64); ok && counted && key == "content" {
			phrase += fmt.Sprintf(" (+%d −%d)", int(added), int(removed))
		}

		out = append(out, phrase)
	}

	return out
}

// IneffectiveReason returns the agent's explanation of why a resource that it reports as not present has no effect. It
// returns "" if the resource is present or simply missing.
func IneffectiveReason(c *model.DriftRow) string {
	found := struct {
		Present bool
		Reason  string
	}{Present: true}

	if json.Unmarshal(c.Observed, &found) != nil || found.Present {
		return ""
	}

	return model.PlainText(found.Reason)
}

// DescribeDrift returns the kind of a drift record and its text: "/etc/motd: content differs (+1 −2), mode 0600 instead
// of 0644". key is the path or name of the resource on the machine.
func DescribeDrift(c *model.DriftRow, key string) (model.Sync, string) {
	kind := model.SyncDrifted
	words := cmp.Or(strings.Join(Differences(c), ", "), "it differs")
	if expects(c, "error") {
		kind = model.SyncUnchecked

		// The agent's error names the resource, and so does the title.
		words = strings.Replace(words, cannotBeChecked+resourcetype.Noun(c.Type)+" "+key+": ", cannotBeChecked, 1)
	}

	return kind, model.PlainText(ResourceTitle(c.Type, key) + ": " + words)
}

// expects reports whether an attribute is among the Differences of a drift record.
func expects(drift *model.DriftRow, attribute string) bool {
	var want map[string]json.RawMessage
	return json.Unmarshal(drift.Expected, &want) == nil && want[attribute] != nil && IneffectiveReason(drift) == ""
}

const cannotBeChecked = "cannot be checked: "

// ResourceTitle names a resource in a sentence: "/etc/motd", "service nginx".
func ResourceTitle(kind, key string) string {
	if (strings.HasPrefix(key, "/") && !model.IsEntryType(kind)) || key == kind {
		return key
	}

	return model.ResourceRef{Type: kind, Key: key}.Label()
}

// describeDifference describes for users how the value found for one attribute differs from the wanted value.
// Well-known attributes have their own phrases, and the others read "mode 0600 instead of 0644". Contents, password
// hashes and masked values are never shown.
func describeDifference(key string, want, found any) string {
	phrases := map[string][2]string{ // the phrases for a found value of false and of true
		"present":   {"missing", "it exists, but should not"},
		"installed": {"not installed", "installed, but should not be"},
		"running":   {"stopped instead of running", "running instead of stopped"},
		"enabled":   {"disabled instead of enabled", "enabled instead of disabled"},
		"restarted": {"its restart failed after its files were corrected", "restarted"},
		"purged":    {"its configuration files remain", "it was purged"},
		"hold":      {"not on hold", "on hold, but should not be"},
	}

	if isTrue, ok := found.(bool); ok && phrases[key][0] != "" {
		if isTrue {
			return phrases[key][1]
		}

		return phrases[key][0]
	}

	switch key {
	case "error":
		return cannotBeChecked + fmt.Sprint(found)
	case resourcetype.Differs, resourcetype.Unhealthy:
		// The agent describes the difference itself. Show up to 1,000 characters of that on one line.
		return strings.Join(strings.Fields(fmt.Sprintf("%.1000v", found)), " ")
	case "content":
		return "content differs"
	case "password":
		return "the password differs"
	}

	wantList, _ := want.([]any)
	foundList, _ := found.([]any)
	changes := listChanges(key, wantList, foundList)
	switch {
	case want == resourcetype.Mask:
		return key + " differs"
	case key == "type":
		return fmt.Sprintf("a %v instead of a %v", found, want)
	case key == "edits" && len(foundList) > 0:
		return "edited: " + driftValue(found)
	case changes != "" && (strings.HasSuffix(driftValue(found), "…") || strings.HasSuffix(driftValue(want), "…")):
		return changes // the full values would be truncated, perhaps before the difference
	}

	return key + " " + driftValue(found) + " instead of " + driftValue(want)
}

// listChanges names the elements that only one of two lists has: "keys: added a, removed b". It returns "" if there are
// none.
func listChanges(key string, want, found []any) string {
	var parts []string
	describe := func(verb string, list, other []any) {
		known := map[string]bool{}
		for _, e := range other {
			known[fmt.Sprint(e)] = true
		}

		if only := slices.DeleteFunc(slices.Clone(list), func(e any) bool { return known[fmt.Sprint(e)] }); len(only) > 0 {
			parts = append(parts, verb+" "+driftValue(only))
		}
	}

	describe("added", found, want)
	describe("removed", want, found)
	if len(parts) == 0 {
		return ""
	}

	return key + ": " + strings.Join(parts, ", ")
}

func linesOf(text any) (lines []any) {
	for line := range strings.Lines(fmt.Sprint(text)) {
		line = strings.TrimSpace(line)
		if line != "" {
			lines = append(lines, line)
		}
	}

	return lines
}

// driftValue formats a decoded JSON value for a drift message. It hides credentials in URLs, truncates the result to
// maxDriftValue characters, and returns "none" for an empty value.
func driftValue(v any) string {
	text := fmt.Sprint(v)
	if n, ok := v.(float64); ok { // fmt.Sprint would print a large number with an exponent
		text = strconv.FormatFloat(n, 'f', -1, 64)
	}

	if object, ok := v.(map[string]any); ok {
		text = string(model.ToJSON(object))
	}

	if list, ok := v.([]any); ok {
		texts := make([]string, len(list))
		for i, e := range list {
			texts[i] = driftValue(e)
		}

		text = strings.Join(texts, ",")
	}

	text = regexp.MustCompile(`://[^/\s@]*@`).ReplaceAllString(text, "://***@")
	if runes := []rune(text); len(runes) > maxDriftValue {
		text = string(runes[:maxDriftValue-1]) + "…"
	}

	if text == "" || v == nil {
		return "none"
	}

	return text
}

// drift returns the drift that the agent has reported for a task's resource, if any.
func (o *HostPlan) drift(t *model.Task) (*model.DriftRow, bool) {
	app, err := lookup.ByName[model.ApplicationRow](o.Before, o.Host.OrgID, t.Origin.Application)
	if err != nil {
		return nil, false
	}

	row := model.DriftRow{HostID: o.Host.ID, AppID: app.ID, Type: t.Origin.Type, Name: t.Origin.Name}
	return state.Get[model.DriftRow](o.Before, row.Key())
}
