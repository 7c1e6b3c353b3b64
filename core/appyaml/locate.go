package appyaml

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/fsm/model/yamldoc"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Locate returns the position in the user's YAML that a validation message refers to. app is the result of Expand. The
// server's messages only name things, so this is a heuristic. If nothing matches, it returns app.
func Locate(app *yamldoc.Node, message string) *yamldoc.Node {
	// Messages start either with a path such as files[1].when, or with a resource such as file "motd".
	found := app.Locate(message)
	resource, rest := namedResource(app, message)
	if path := regexp.MustCompile(`^[a-z]+\[\d+\]`).FindString(message); path != "" {
		resource = app.Follow(path)
		rest = message
	}

	if resource != nil {
		found = cmp.Or(MentionedField(resource, rest), resource)
	}

	// An error in a file's template has a line number that counts from the start of the content.
	content := resource.Get("content")
	inner := regexp.MustCompile(`template: .*?line (\d+)`).FindStringSubmatch(message)
	if content == nil || inner == nil {
		return found
	}

	line, _ := strconv.Atoi(inner[1]) // it has only digits
	return content.AtLine(line)
}

// namedResource returns the resource or parameter whose name is the first string that a message quotes, and the rest of
// the message. It returns nil if there is none.
func namedResource(app *yamldoc.Node, message string) (resource *yamldoc.Node, rest string) {
	before, quoted, _ := strings.Cut(message, `"`)
	name, rest, ok := strings.Cut(quoted, `"`)
	if !ok {
		return nil, ""
	}

	// A package and a service often share a name, so the message must also mention the right type.
	for _, list := range app.Keys {
		if !strings.Contains(before, resourcetype.Noun(strings.Replace(list, "repositories", "repos", 1))) {
			continue
		}

		for _, item := range app.List(list) {
			label := strings.TrimPrefix(item.Get("collection").Text()+"/"+item.Get("name").Text(), "/")
			if label == name {
				return item, rest
			}
		}
	}

	return nil, ""
}

// MentionedField returns the first field or attribute of a resource that a message mentions, or nil.
func MentionedField(resource *yamldoc.Node, message string) *yamldoc.Node {
	for _, word := range regexp.MustCompile(`[A-Za-z]+`).FindAllString(message, -1) {
		field := cmp.Or(resource.Get("attributes").Get(word), resource.Get(word))
		if field != nil && !slices.Contains([]string{"attributes", "collection"}, word) {
			return field
		}
	}

	return nil
}

// entryPath matches the start of a message about an item of "resources".
var entryPath = regexp.MustCompile(`^resources\[(\d+)\](\.attributes)?`)

// AsWritten replaces a path such as resources[4] at the start of a validation message with the one in the user's YAML,
// such as sudoers[0]. app is the result of Expand.
func AsWritten(app *yamldoc.Node, message string) string {
	found := entryPath.FindStringSubmatch(message)
	if found == nil {
		return message
	}

	entries := app.List("resources")
	index, err := strconv.Atoi(found[1])
	if err != nil || index >= len(entries) {
		return message
	}

	key := writtenKey(entries[index])
	earlier := slices.DeleteFunc(slices.Clone(entries[:index]), func(e *yamldoc.Node) bool { return writtenKey(e) != key })
	place := itemPlace(key, len(earlier))
	if key == "resources" {
		place += found[2]
	}

	return place + message[len(found[0]):]
}

// writtenKey returns the top-level key under which the user wrote an item of "resources".
func writtenKey(entry *yamldoc.Node) string {
	if resourceType := entry.Get("collection"); resourceType != nil && resourceType.Blank {
		return KeyOf(resourceType.Text())
	}

	return "resources"
}
