package plan

import (
	"bytes"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// InputsDigest returns a digest of everything that a task may be rendered from: its application, its template, and the
// settings, facts and host attributes that those mention. A plan uses it to identify a task that reads secrets or the
// clock. It renders nothing, so the digest does not depend on the time or on what a template does with a secret. It
// returns "" if the application is not installed on the host.
func InputsDigest(r revision.View, host *model.HostRow, task *model.Task) string {
	installation, installed := state.Find[model.InstallationRow](r, model.InstallationOf(host.ID, task.AppID))
	app, exists := state.Get[model.ApplicationRow](r, task.AppID)
	if !installed || !exists {
		return ""
	}

	type key versionKey
	text := state.Cached(r, key(versionKeyOf(app)), func() []byte {
		// Omit the fields that do not affect rendering.
		doc := app.Document
		doc.UUID = ""
		doc.Version = 0
		doc.Description = ""
		doc.Locked = false
		return model.ToJSON(doc)
	})

	// The stamps keep an author from storing a guess and then watching whether a plan's ID stays the same.
	inputs := []string{state.Digest(text), resolve.CommittedStamp(app.Stamp)}
	inTemplate := func(string) bool { return false }
	if expanded, ok := ApplicationOn(r, installation); ok && task.Type == model.TypeFiles {
		if f := expanded.Document.File(task.Origin.Name); f != nil {
			inputs = append(inputs, expanded.Files[f.Name].Content)
			inTemplate = usesOf(r, expanded, f).Reads
		}
	}

	if task.Type == resourcetype.Playbooks {
		inputs = append(inputs, task.Content, host.Name) // the manifest of its tree, and the default of host
	}

	// Searching the document's text may include too much, but does not need the templates in it to be parsed.
	isMentioned := func(name string) bool { return inTemplate(name) || bytes.Contains(text, []byte(name)) }
	if isMentioned(HostVariable) {
		inputs = append(inputs, lookup.Path(r, host), host.Description)
	}

	if isMentioned(FactsVariable) {
		inputs = append(inputs, FactsDigest(r, host.ID, installation.ID))
	}

	for _, e := range resolve.ListedChain(r, lookup.OwnerOf(installation)).All(r) {
		if isMentioned(e.Key) {
			inputs = append(inputs, e.Key, string(e.Value), resolve.CommittedStamp(e.Stamp))
		}
	}

	return state.Digest(model.ToJSON(inputs))
}
