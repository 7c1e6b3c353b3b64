package lookup_test

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/rules/rulestest"
	"github.com/muster-hq/muster/fsm/state"
)

func TestSameNamesInTwoOrganizations(t *testing.T) {
	t.Parallel()
	w := rulestest.New(t)
	other := w.OtherOrganization()
	w.App(rulestest.WebApp)
	mine, env := w.Org, w.Env
	h := w.Host("h1", "web")
	w.Do(func(tx *state.Tx) error {
		e, err := lookup.ByName[model.EnvironmentRow](tx, other, "Default")
		w.Org, w.Env = other, e.ID
		return err
	})
	w.App(strings.Replace(rulestest.WebApp, `"value":80`, `"value":99`, 1))
	theirs := w.Host("h1", "web")
	for id, want := range map[string]string{h: "80", theirs: "99"} {
		org := mine
		if id == theirs {
			org = other
		}
		o, err := plan.Origin(w.DB.Local(), org, id, "web", "port")
		if err != nil || string(o.Value) != want {
			t.Errorf("host of %s: %s %v", org, o.Value, err)
		}
	}
	w.Set(w.Owner(model.LevelOrganization, other), model.Setting{Key: "port", Value: rulestest.Value("1")})
	if w.Steps(theirs) == "" {
		t.Error("their handlers did not run")
	}
	w.Org, w.Env = mine, env
	if got := w.Steps(h); got != "" {
		t.Errorf("a setting of the other organization set off %s", got)
	}
	for _, doc := range []any{
		lookup.All[model.EnvironmentRow](w.DB.Local(), mine), lookup.All[model.ApplicationRow](w.DB.Local(), mine), lookup.Hosts(w.DB.Local(), mine, env),
	} {
		text, err := json.Marshal(doc)
		if err != nil || bytes.Contains(text, []byte(other)) {
			t.Errorf("what is listed holds the other organization: %s %v", text, err)
		}
	}
}
