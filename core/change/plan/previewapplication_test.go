package plan_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/comodit/appformat"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestMaskInDraftStandsForAnEmptyDefaultButRevealsNoOther(t *testing.T) {
	w := newAdapting(t, `{"format": 2, "name": "x", "parameters": [
		{"key": "empty", "value": "", "schema": {"secret": true}}, {"key": "full", "value": "hush", "schema": {"secret": true}}]}`)
	draft, err := appformat.Decode([]byte(`{"format": 2, "name": "x",
		"parameters": [{"key": "empty", "value": "********"}, {"key": "full", "value": "********"}],
		"files": [{"name": "f", "path": "/f", "content": "[${empty}] [${full}]"}]}`))
	w.Must(err)
	h, _ := state.Get[model.HostRow](w.DB.Local(), w.HostID)
	doc, err := plan.PreviewApplication(w.DB.Local(), h, "x", &draft, resolve.SeeAll)
	w.Must(err)
	w.ExpectJSON(doc, `"content":"[] [********]"`)
}

// A user with access to one host may preview its applications.
func TestPreviewMasksThePasswordOfAUser(t *testing.T) {
	w := newAdapting(t, `{"format": 2, "name": "x", "users": [{"name": "a", "password": "hush"}, {"name": "b"}]}`)
	h, _ := state.Get[model.HostRow](w.DB.Local(), w.HostID)
	doc, err := plan.PreviewApplication(w.DB.Local(), h, "x", nil, resolve.SeeAll)
	w.Must(err)
	if text := string(model.ToJSON(doc)); strings.Contains(text, "hush") ||
		doc.Users[0].Password != model.MaskText || doc.Users[1].Password != "" {
		t.Errorf("the preview is %s", text)
	}

	installation, _ := state.Find[model.InstallationRow](w.DB.Local(), model.InstallationsOf(w.HostID))
	app, err := plan.Expansion(revision.ViewOf(w.DB.Local(), installation.HostID), installation)
	w.Must(err)
	if text := string(model.ToJSON(app.Document)); !strings.Contains(text, "hush") {
		t.Errorf("the preview changed what the host gets: %s", text)
	}
}
