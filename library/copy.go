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

// versions has the CopyOf of each application. Lists of applications ask for it, so it is computed once.
var versions = sync.OnceValue(func() map[string]string {
	all := map[string]string{}
	for _, name := range Names() {
		app, _ := Get(name)
		doc, _ := app.Document() // a test reads them all
		all[name] = doc.CopyOf
	}

	return all
})

// Origin returns the application that a document was copied from, and whether the library has another version of it
// now. Error: NotFound.
func Origin(doc *model.Application) (app Application, outdated bool, err error) {
	name, _, ok := strings.Cut(doc.CopyOf, "@")
	if !ok {
		return app, false, model.Errorf(model.NotFound, "application %q is no copy from the library", doc.Name)
	}

	if app, err = Get(name); err != nil {
		return app, false, err
	}

	return app, doc.CopyOf != versions()[app.Name], nil
}

// IsEdited reports whether a copy differs from the version that it was made of. It needs the contents, and the defaults
// without masks.
func IsEdited(doc *model.Application) bool { return !strings.HasSuffix(doc.CopyOf, "@"+digest(doc)) }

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
		out, _ := yaml.Marshal(essence(doc)) // it is decoded JSON
		return string(out)
	}

	return udiff.Unified("organization", "library", text(&have), text(&want))
}

func digest(doc *model.Application) string {
	sum := sha256.Sum256(model.ToJSON(essence(doc)))
	return fmt.Sprintf("%x", sum[:8])
}

// essence returns the fields that count as edits, as decoded JSON. It leaves out what the server adds, and what an
// update keeps.
func essence(doc *model.Application) map[string]any {
	var fields map[string]any
	_ = json.Unmarshal(model.ToJSON(doc), &fields) // it is an object
	for _, name := range strings.Fields(
		"uuid version organization locked canPull canPush purchasedAs copyOf name drift driftAttempts driftWait") {
		delete(fields, name)
	}

	parameters, _ := fields["parameters"].([]any)
	for _, p := range parameters {
		p, _ := p.(map[string]any)
		delete(p, "uuid")
		delete(p, "version")
	}

	maps.DeleteFunc(fields, isUnstated)
	for _, list := range fields {
		items, _ := list.([]any)
		for _, item := range items {
			part, _ := item.(map[string]any)
			maps.DeleteFunc(part, isUnstated)
		}
	}

	return fields
}

// isUnstated reports whether a field of an application or of one of its parts means the same if it is left out.
func isUnstated(name string, value any) bool {
	list, isList := value.([]any)
	return value == nil || ((value == "" || (isList && len(list) == 0)) && name != "value" && name != "each")
}
