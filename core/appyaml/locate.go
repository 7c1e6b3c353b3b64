package appyaml

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/yamldoc"
)

// Locate returns the position in the user's YAML of err.Messages[i], or app if the message has no path. app is the
// result of Expand.
func Locate(app *yamldoc.Node, err *model.Error, i int) *yamldoc.Node {
	path := err.PathOf(i)
	item, _, _ := strings.Cut(path, ".")

	// An error in a file's template has a line number that counts from the start of the content.
	if content := app.Follow(item).Get("content"); content != nil && i == 0 && err.Line > 0 {
		return content.AtLine(err.Line)
	}

	return app.Follow(path)
}

// AsWritten returns err.Messages[i] with its path, such as resources[4], spelled as in the user's YAML, such as
// sudoers[0]. app is the result of Expand.
func AsWritten(app *yamldoc.Node, err *model.Error, i int) string {
	item, _, _ := strings.Cut(err.PathOf(i), ".")
	entries := app.List("resources")
	index := slices.Index(entries, app.Follow(item))
	if index < 0 {
		return err.Messages[i]
	}

	key := writtenKey(entries[index])
	earlier := slices.DeleteFunc(slices.Clone(entries[:index]), func(e *yamldoc.Node) bool { return writtenKey(e) != key })
	place := itemPlace(key, len(earlier))
	if key == "resources" {
		return strings.ReplaceAll(err.Messages[i], item, place)
	}

	return strings.NewReplacer(item+".attributes", place, item, place).Replace(err.Messages[i])
}

// writtenKey returns the top-level key under which the user wrote an item of "resources".
func writtenKey(entry *yamldoc.Node) string {
	if resourceType := entry.Get("collection"); resourceType != nil && resourceType.Blank {
		return KeyOf(resourceType.Text())
	}

	return "resources"
}
