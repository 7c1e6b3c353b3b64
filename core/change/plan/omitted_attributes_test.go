package plan_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// wants returns what the tasks of a host's open change want, and ends the change.
func wants(w *coretest.World, hostID string) (out []string) {
	w.T.Helper()
	for _, t := range w.Change(hostID).Tasks {
		out = append(out, string(t.Want))
	}

	w.Finish(hostID)
	return out
}

func TestServiceWithoutEnabledIsLeftAlone(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(
		`{"name":"a","services":[{"name":"ssh"},{"name":"null","enabled":null},{"name":"off","enabled":false}]}`)
	h := w.Host("h1")

	// The published client sends null for each service that does not specify it.
	w.Do(func(tx *state.Tx) error {
		doc, err := model.Decode[model.ApplicationContext](
			[]byte(`{"application":"a","services":[{"name":"ssh","enabled":null},{"name":"off","enabled":null}]}`))
		if err != nil {
			return err
		}

		_, err = orchestrate.InstallApplication(tx, w.Org, h, doc)
		return err
	})

	if got := wants(w, h); len(got) != 3 || got[0] != "{}" || got[1] != "{}" ||
		got[2] != `{"enabled":false,"running":false}` {
		t.Errorf("installed: %s", got)
	}

	update := func(patch string) {
		w.Do(func(tx *state.Tx) error {
			_, err := orchestrate.UpdateApplication(tx, w.Org, appID, []byte(patch), delivery.Trigger{})
			return err
		})
	}

	update(`{"services":[{"name":"ssh","enabled":true},{"name":"null"},{"name":"off"}]}`)
	if got := wants(w, h); len(got) != 2 || got[0] != `{"enabled":true,"running":true}` || got[1] != "{}" {
		t.Errorf("ssh is specified, off no longer: %s", got)
	}

	update(`{"services":[{"name":"ssh"},{"name":"null"}]}`)
	if got := w.Steps(h); got != "release services off stop, apply services ssh, release services off" {
		t.Errorf("ssh is no longer specified, off was removed: %s", got)
	}

	w.Finish(h)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.RunServiceAction(tx, w.Org, h, "a", "null", "enable")
		return err
	})

	if got := wants(w, h); got[0] != `{"enabled":true,"running":true}` {
		t.Errorf("enabled on the host: %s", got)
	}

	w.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.Org, h, "a", delivery.Trigger{})
	})
	if got := w.Steps(h); got !=
		"release services null stop, release services ssh stop, release services null, release services ssh" {
		t.Errorf("uninstalled: %s", got)
	}
}

func TestFalseAttributesOfUserReachAgent(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"name":"a","users":[{"name":"u","createHome":false},{"name":"v"},{"name":"w","createHome":null,"system":false}]}`)
	h := w.Host("h1", "a")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.Reapply(tx, w.Org, h)
		return err
	})

	if got := wants(w, h); got[0] != `{"createHome":false,"ensure":"present","groups":null}` ||
		got[1] != `{"ensure":"present","groups":null}` || got[2] != got[1] {
		t.Errorf("got %s", got)
	}
}

func TestRequestedVersionIsNotExpectedLater(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.FullApp)
	h := w.Host("h1", "full")
	for _, c := range []struct{ verb, release string }{
		{"update", ""},
		{"update", "1.2"},
		{"install", "1.2"},
		{"install", ""},
	} {
		w.Do(func(tx *state.Tx) error {
			_, err := orchestrate.RunPackageAction(tx, w.Org, h, "full", "p", c.verb, c.release)
			return err
		})

		if task := w.Change(h).Tasks[0]; string(task.Watch) != `{"ensure":"present"}` ||
			task.Monitor == nil || !*task.Monitor {
			t.Errorf("%s %s is watched as %s", c.verb, c.release, task.Watch)
		}

		w.Finish(h)
	}
}

func TestPackageActionsCannotContradictTheApplication(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"name":"a","packages":[{"name":"fixed","version":"1"},{"name":"gone","ensure":"absent"}]}`)
	h := w.Host("h1", "a")
	w.Do(func(tx *state.Tx) error {
		for _, name := range []string{"fixed", "gone"} {
			if _, err := orchestrate.RunPackageAction(tx, w.Org, h, "a", name, "update", ""); err == nil ||
				!strings.Contains(err.Error(), "declares") {
				t.Errorf("update of %s: %v", name, err)
			}
		}

		return nil
	})
}

// A handler starts no service that is described as disabled, in the application or on the host, and restarts one
// without a description only if it runs.
func TestHandlerDoesNotStartDisabledService(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"name":"a","services":[{"name":"on","enabled":true},{"name":"off","enabled":false},{"name":"any"}],"handlers":[{"name":"all","on":["k"],"do":[
		{"action":"restart","resource":"service://on"},{"action":"restart","resource":"service://off"},{"action":"reload","resource":"service://off"},
		{"action":"restart","resource":"service://any"},{"action":"reload","resource":"service://any"}]}]}`)
	h := w.Host("h1", "a")
	run := func() string {
		w.Do(func(tx *state.Tx) error {
			_, err := orchestrate.RunHandler(tx, w.Org, h, "a", "all")
			return err
		})

		return w.Steps(h)
	}

	if got := run(); got != "act services on restart, act services any try-restart, act services any try-reload" {
		t.Errorf("got %s", got)
	}

	w.Finish(h)
	for _, service := range []string{"on", "any"} {
		w.Do(func(tx *state.Tx) error {
			_, err := orchestrate.RunServiceAction(tx, w.Org, h, "a", service, "disable")
			return err
		})

		w.Finish(h)
	}

	if got := run(); got != "" {
		t.Errorf("all are disabled: %s", got)
	}
}

func TestServiceWithoutStateKeepsAnotherApplicationsState(t *testing.T) {
	t.Parallel()
	for _, order := range [][]string{{"owner", "notifier"}, {"notifier", "owner"}} {
		s := coretest.NewSite(t, 1)
		h := s.IDs["h00"]
		s.App(`{"name": "owner", "services": [{"name": "web", "enabled": true}]}`)
		s.App(`{"name": "notifier", "format": 2, "services": [{"name": "web"}]}`)
		for _, name := range order {
			s.Do(s.Install(h, name))
			s.Settle()
		}

		s.ExpectSync("h00", model.InSync)
		s.Do(func(tx *state.Tx) error {
			applied, _ := state.Get[model.AppliedRow](tx, h)
			for source, tasks := range map[string][]model.Task{
				"installing": plan.AppliedTasks(tx, applied),
				"reapplying": plan.Reapply(revision.ViewOf(tx, h), h, plan.KeepStrays).Tasks,
			} {
				var watched string
				for _, task := range tasks {
					if task.Type == model.TypeServices && task.Resource == "web" && task.Monitor != nil {
						watched = task.Origin.Application + " " + string(task.Want)
					}
				}

				if watched != `owner {"enabled":true,"running":true}` {
					t.Errorf("after %s %v, the agent watches %s", source, order, watched)
				}
			}

			return nil
		})
	}
}
