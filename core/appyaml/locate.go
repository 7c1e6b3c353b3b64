package appyaml

import (
	"cmp"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// Locate returns the position in the user's YAML of err.Messages[i]. app is the result of Expand. If the message's path
// is empty or names a whole resource, Locate guesses from the names that the message mentions. If nothing matches, it
// returns app.
func Locate(app *yamldoc.Node, err *model.Error, i int) *yamldoc.Node {
	path := err.PathOf(i)
	message := err.Messages[i]
	item, field, _ := strings.Cut(path, ".")
	resource := app.Follow(item)
	if resource == app {
		return app.Locate(message)
	}

	found := app.Follow(path)
	if field == "" {
		found = cmp.Or(MentionedField(resource, message), resource)
	}

	// An error in a file's template has a line number that counts from the start of the content.
	if content := resource.Get("content"); content != nil && i == 0 && err.Line > 0 {
		return content.AtLine(err.Line)
	}

	return found
}

// MentionedField returns the first field or attribute of a resource that a message mentions outside of quotes, or
// nil.
func MentionedField(resource *yamldoc.Node, message string) *yamldoc.Node {
	for _, word := range regexp.MustCompile(`"[^"]*"|[A-Za-z]+`).FindAllString(message, -1) {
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
