package plan

import (
	"bytes"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// InputsDigest returns a digest of everything that a task may be rendered from: its application, its template, and the
// settings, facts and host attributes that those mention. It renders nothing, so the digest does not depend on the time
// or on what a template does with a secret. It returns "" if the application is not installed on the host.
func InputsDigest(r state.Reader, h *model.HostRow, t *model.Task) string {
	ctx, installed := state.Find[model.ContextRow](r, model.ContextOf(h.ID, t.AppID))
	app, exists := state.Get[model.ApplicationRow](r, t.AppID)
	if !installed || !exists {
		return ""
	}

	type key struct{ app *model.ApplicationRow }
	text := state.Cached(r, key{app}, func() []byte {
		// Omit the fields that do not affect rendering.
		doc := app.Document
		doc.UUID = ""
		doc.Version = 0
		doc.Description = ""
		doc.Locked = false
		return model.ToJSON(doc)
	})

	all := []string{state.Digest(text)}
	inTemplate := func(string) bool { return false }
	if expanded, ok := ApplicationOn(r, ctx); ok && t.Collection == model.TypeFiles {
		if f := expanded.Document.File(t.Origin.Name); f != nil {
			all = append(all, expanded.Files[f.Name].Content)
			inTemplate = usesOf(r, expanded, f).Reads
		}
	}

	named := func(name string) bool { return inTemplate(name) || bytes.Contains(text, []byte(name)) }
	if named(HostVariable) {
		all = append(all, lookup.Path(r, h), h.Description)
	}

	if named(FactsVariable) {
		all = append(all, FactsDigest(r, h.ID, ctx.ID))
	}

	for _, e := range listedChain(r, lookup.OwnerOf(ctx)).resolve(r) {
		if named(e.Key) {
			all = append(all, e.Key, string(e.Value))
		}
	}

	return state.Digest(model.ToJSON(all))
}
