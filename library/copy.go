package library

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/aymanbagabas/go-udiff"
	"go.yaml.in/yaml/v3"

	"github.com/muster-hq/muster/fsm/model"
)

// versions maps each application's name to the CopyOf value of its current version. Every listing of applications needs
// it, so it is computed once.
var versions = sync.OnceValue(func() map[string]string {
	all := map[string]string{}
	for _, name := range Names() {
		app, _ := Get(name)
		doc, _ := app.Document() // a test reads them all
		all[name] = doc.CopyOf
	}

	return all
})

// Origin returns the library application that doc was copied from, and whether the library now has a different version.
// It returns a NotFound error if doc is not a copy, or if the library no longer has the application.
func Origin(doc *model.Application) (app Application, outdated bool, err error) {
	name, _, ok := strings.Cut(doc.CopyOf, "@")
	if !ok {
		return app, false, model.Errorf(model.NotFound, "application %q is not a copy from the library", doc.Name)
	}

	if app, err = Get(name); err != nil {
		return app, false, err
	}

	return app, doc.CopyOf != versions()[app.Name], nil
}

// IsEdited reports whether a copy has been changed since it was taken from the library. doc must include its file
// contents and unmasked defaults.
func IsEdited(doc *model.Application) bool {
	// The library has no secrets. Any author can set CopyOf, so comparing a digest of one would confirm a guess.
	hasSecret := doc.HasLiteralPassword() || slices.ContainsFunc(doc.Parameters, func(p model.Parameter) bool {
		return len(model.ParseSecrecy(p.Schema).Texts(p.Value)) > 0
	})

	return hasSecret || !strings.HasSuffix(doc.CopyOf, "@"+digest(doc))
}

// Diff returns a unified diff from a copy with its contents to the library's document, or "". Masked defaults are not
// compared.
func Diff(have, want model.Application) string {
	have.Parameters = slices.Clone(have.Parameters)
	for i, p := range have.Parameters {
		if other := want.Parameter(p.Key); other != nil && strings.Contains(string(p.Value), model.MaskText) {
			have.Parameters[i].Value = other.Value
		}
	}

	text := func(doc *model.Application) string {
		out, _ := yaml.Marshal(editableFields(doc)) // it is decoded JSON
		return string(out)
	}

	return udiff.Unified("organization", "library", text(&have), text(&want))
}

// digest identifies a version. A site's lock relies on it, so nobody must be able to find an edit that keeps it.
func digest(doc *model.Application) string {
	sum := sha256.Sum256(model.ToJSON(editableFields(doc)))
	return fmt.Sprintf("%x", sum[:16])
}

// editableFields returns, as decoded JSON, the fields of an application that are compared to find out whether an
// organization has edited its copy of a library application. It omits empty fields, fields that the server adds, and
// fields that an update from the library preserves, such as the name and the drift mode.
func editableFields(doc *model.Application) map[string]any {
	var fields map[string]any
	_ = json.Unmarshal(model.ToJSON(doc), &fields) // it is an object
	for _, name := range strings.Fields(
		"uuid version organization site locked canPull canPush purchasedAs copyOf fetchedFrom " +
			"name drift driftAttempts driftWait") {
		delete(fields, name)
	}

	parameters, _ := fields["parameters"].([]any)
	for _, p := range parameters {
		p, _ := p.(map[string]any)
		delete(p, "uuid")
		delete(p, "version")
	}

	maps.DeleteFunc(fields, isUnset)

	// Also drop the empty fields of list items, such as files and packages. For other values, the assertions yield nil.
	for _, list := range fields {
		items, _ := list.([]any)
		for _, item := range items {
			part, _ := item.(map[string]any)
			maps.DeleteFunc(part, isUnset)
		}
	}

	return fields
}

// isUnset reports whether a field's value means the same as omitting the field. For "value" and "each", an empty string
// or list is meaningful.
func isUnset(name string, value any) bool {
	list, isList := value.([]any)
	return value == nil || ((value == "" || (isList && len(list) == 0)) && name != "value" && name != "each")
}
