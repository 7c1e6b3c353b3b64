package enrollment_test

import (
	"encoding/json"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func enrollAs(token, name string) func(tx *state.Tx) error {
	return func(tx *state.Tx) error {
		_, err := enrollment.Enroll(tx, coretest.Enrollment(token, "agent of "+name, name))
		return err
	}
}

// describeHost creates a host without a machine.
func describeHost(w *coretest.World, name string, apps ...string) (id string) {
	w.Do(func(tx *state.Tx) error {
		h, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: name, Applications: apps})
		if err == nil {
			id = h.ID
		}

		return err
	})

	return id
}

func TestHostWithSecretsIsNotTakenOverByName(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.Token("old", 0, time.Time{})
	w.Token("allowed", 0, time.Time{})
	w.Do(func(tx *state.Tx) error { return enrollment.SetTokenHosts(tx, w.Org, "allowed", "", true) })
	w.Content(w.App(coretest.WebApp), "conf", "${port}")
	w.Content(w.App(`{"name": "db", "files": [{"name": "conf", "path": "/db"}]}`), "conf", "${pass}")
	w.App(`{"name": "code", "resources": [{"collection": "git", "name": "code",
		"attributes": {"path": "/srv/code", "url": "https://example.org/a.git", "username": "u", "password": "${unmarked}"}}]}`)
	env := w.Owner(model.LevelEnvironment, w.Env)
	w.Set(env, model.Setting{Key: "pass", Value: json.RawMessage(`"of all"`)})
	w.Set(env, model.Setting{Key: "unmarked", Value: json.RawMessage(`"of git"`)})
	own := model.Setting{Key: "pass", Value: json.RawMessage(`"of one"`)}

	describeHost(w, "file", "db")
	describeHost(w, "attribute", "code")
	w.Set(w.Owner(model.LevelHost, describeHost(w, "setting")), own)
	w.Set(w.Context(describeHost(w, "context", "web"), "web"), own)
	forgotten := w.Enroll("former", "forgotten")
	w.Do(w.Install(forgotten, "db"))
	w.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, forgotten) })
	for _, name := range []string{"file", "attribute", "setting", "context", "forgotten"} {
		w.Refused(model.Forbidden, "muster token create --host "+name, enrollAs("old", name))
		w.Do(enrollAs("allowed", name))
	}

	describeHost(w, "plain", "web")
	w.Do(enrollAs("old", "plain"))
	w.Do(enrollAs("old", "new"))
}

func TestTokenForHostEnrollsOnlyThatHost(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	db := describeHost(w, "db")
	gone := describeHost(w, "moved")
	w.Set(w.Owner(model.LevelHost, db), model.Setting{Key: "pass", Value: json.RawMessage(`"s3cret"`)})
	bind := func(token, host string, uses int, takeOver bool) func(tx *state.Tx) error {
		w.Token(token, uses, time.Time{})
		return func(tx *state.Tx) error { return enrollment.SetTokenHosts(tx, w.Org, token, host, takeOver) }
	}

	w.Refused(model.NotFound, "nobody", bind("a", "nobody", 1, false))
	w.Refused(model.Invalid, "works once", bind("b", "db", 0, false))
	w.Refused(model.Invalid, "works once", bind("c", "db", 1, true))
	w.Do(bind("for db", "db", 1, false))
	w.Do(bind("for moved", "moved", 1, false))

	w.Do(enrollAs("for db", "localhost"))
	if a, ok := state.Find[model.Agent](w.DB.Local(), model.AgentOfHost(db)); !ok || a.TokenID != "for db" {
		t.Errorf("the agent of the host is %+v", a)
	}

	w.Refused(model.Forbidden, "used up", enrollAs("for db", "other"))
	w.Refused(model.Conflict, "muster agent reenroll", bind("d", "db", 1, false))
	w.Environment("Other")
	w.Do(w.UpdateHost(gone, `{"environment": "Other"}`))
	describeHost(w, "moved")
	w.Refused(model.Forbidden, "deleted or moved", enrollAs("for moved", "moved"))
}
