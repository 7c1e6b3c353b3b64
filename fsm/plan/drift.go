package plan

import (
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/aymanbagabas/go-udiff"

	"github.com/muster-hq/muster/fsm/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxDriftValue is the length in characters of a value in the text of a difference.
const maxDriftValue = 40

// Differences describes how a resource differs from its description, as its agent reported: "mode 0600 instead of 0644".
func Differences(c *model.ComplianceRow) []string {
	var want, found map[string]any
	if json.Unmarshal(c.Expected, &want) != nil || json.Unmarshal(c.Observed, &found) != nil {
		return []string{"it differs"}
	}
	out := []string{}
	for _, key := range slices.Sorted(maps.Keys(want)) {
		out = append(out, inWords(key, want[key], found[key]))
	}
	return out
}

func inWords(key string, want, found any) string {
	words := map[string][2]string{ // by the found value: false, true
		"present": {"missing", "it exists, but should not"}, "installed": {"not installed", "installed, but should not be"},
		"running": {"stopped instead of running", "running instead of stopped"}, "enabled": {"disabled instead of enabled", "enabled instead of disabled"},
		"purged": {"its configuration files remain", "it was purged"},
	}
	if is, ok := found.(bool); ok && words[key][0] != "" {
		if is {
			return words[key][1]
		}
		return words[key][0]
	}
	switch key {
	case "error":
		return fmt.Sprintf("cannot be checked: %v", found)
	case "content":
		return ContentDiffers
	case "passwordHash":
		return "the password differs"
	case "type":
		return fmt.Sprintf("a %v instead of a %v", found, want)
	}
	return key + " " + driftValue(found) + " instead of " + driftValue(want)
}

// ContentDiffers is the text in Differences for the content of a file.
const ContentDiffers = "content differs"

// driftValue returns a value as a short text, without the password in an address.
func driftValue(v any) string {
	text := fmt.Sprint(v)
	if list, ok := v.([]any); ok {
		texts := make([]string, len(list))
		for i, e := range list {
			texts[i] = fmt.Sprint(e)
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

// DescribedFile renders a file of an application for a host, and returns its path there. hidden reports whether the content depends on a
// secret, or on what see hides. The errors are those of RenderHostFile.
func DescribedFile(r state.Reader, orgID, hostID, appName, file string, see See) (path string, content []byte, hidden bool, err error) {
	ctx, app, err := lookup.ContextByName(r, orgID, hostID, appName)
	if err != nil {
		return "", nil, false, err
	}
	f, err := lookup.FindAnyFile(app, file)
	if err != nil {
		return "", nil, false, err
	}
	content, sources, err := RenderFor(r, app, lookup.OwnerOf(ctx), hostID, file, SeeAll)
	return f.Path, content, len(SecretOwners(sources)) > 0 || !see.All(sources), err
}

// DiffFile returns the unified diff from a file of a machine to its described content, and the number of lines that differ. missing says
// that the machine has no such file. note says why there is no diff.
func DiffFile(path string, found, described []byte, missing bool) (diff string, lines int, note string) {
	if !isText(found) || !isText(described) {
		return "", 0, "binary file"
	}
	from := path + " (on the machine)"
	if missing {
		from = "/dev/null"
	}
	edits := udiff.Lines(string(found), string(described))
	diff, err := udiff.ToUnified(from, path+" (as described)", string(found), edits, udiff.DefaultContextLines)
	if err != nil {
		return "", 0, "not shown: " + err.Error()
	}
	removed, added := 0, 0
	for line := range strings.Lines(diff) {
		switch {
		case strings.HasPrefix(line, "-"):
			removed++
		case strings.HasPrefix(line, "+"):
			added++
		default: // the end of a block
			lines += max(removed, added)
			removed, added = 0, 0
		}
	}
	if lines += max(removed, added); lines > 0 {
		lines-- // the names of the files
	}
	if len(diff) > maxFileDiff {
		return "", lines, "the diff is too long"
	}
	return diff, lines, ""
}

// drift describes how the machine differs from what a task makes, as its agent reported, and returns "" if it reported nothing.
func (o *HostPlan) drift(t *model.Task) string {
	for _, c := range state.List[model.ComplianceRow](o.Before, model.ComplianceOf(o.Host.ID)) {
		if c.Type == t.Origin.Type && c.Name == t.Origin.Name && lookup.ApplicationName(o.Before, c.AppID) == t.Origin.Application {
			return strings.Join(Differences(c), ", ")
		}
	}
	return ""
}
