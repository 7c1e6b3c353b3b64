package plan_test

import (
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

func TestMaskInDraftStandsForAnEmptyDefaultButRevealsNoOther(t *testing.T) {
	w := newAdapting(t, `{"format": 2, "name": "x", "parameters": [
		{"key": "empty", "value": "", "schema": {"secret": true}}, {"key": "full", "value": "hush", "schema": {"secret": true}}]}`)
	draft, err := model.Decode[model.Application]([]byte(`{"format": 2, "name": "x",
		"parameters": [{"key": "empty", "value": "********"}, {"key": "full", "value": "********"}],
		"files": [{"name": "f", "path": "/f", "content": "[${empty}] [${full}]"}]}`))
	w.Must(err)
	h, _ := state.Get[model.HostRow](w.DB.Local(), w.HostID)
	doc, err := plan.PreviewApplication(w.DB.Local(), h, "x", &draft, plan.SeeAll)
	w.Must(err)
	w.ExpectJSON(doc, `"content":"[] [********]"`)
}
