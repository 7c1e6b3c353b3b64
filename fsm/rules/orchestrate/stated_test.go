package orchestrate_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// wants returns what the tasks of a host's open change want, and ends the change.
func (w *world) wants(hostID string) (out []string) {
	w.t.Helper()
	for _, t := range w.change(hostID).Tasks {
		out = append(out, string(t.Want))
	}
	w.finish(hostID)
	return out
}

func TestServiceWithoutEnabledIsLeftAlone(t *testing.T) {
	w := newWorld(t)
	appID := w.app(`{"name":"a","services":[{"name":"ssh"},{"name":"null","enabled":null},{"name":"off","enabled":false}]}`)
	h := w.host("h1")
	// The published client sends null for each service that does not state it.
	w.do(func(tx *state.Tx) error {
		doc, err := model.Decode[model.ApplicationContext]([]byte(`{"application":"a","services":[{"name":"ssh","enabled":null},{"name":"off","enabled":null}]}`))
		if err != nil {
			return err
		}
		_, err = orchestrate.InstallApplication(tx, w.org, h, doc)
		return err
	})
	if got := w.wants(h); len(got) != 3 || got[0] != "{}" || got[1] != "{}" || got[2] != `{"enabled":false,"running":false}` {
		t.Errorf("installed: %s", got)
	}
	update := func(patch string) {
		w.do(func(tx *state.Tx) error {
			_, err := orchestrate.UpdateApplication(tx, w.org, appID, []byte(patch), orchestrate.Trigger{})
			return err
		})
	}
	update(`{"services":[{"name":"ssh","enabled":true},{"name":"null"},{"name":"off"}]}`)
	if got := w.wants(h); len(got) != 2 || got[0] != `{"enabled":true,"running":true}` || got[1] != "{}" {
		t.Errorf("ssh is stated, off no longer: %s", got)
	}
	update(`{"services":[{"name":"ssh"},{"name":"null"}]}`)
	if got := w.steps(h); got != "release services off stop, apply services ssh, release services off" {
		t.Errorf("ssh is no longer stated, off was removed: %s", got)
	}
	w.finish(h)
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.RunServiceAction(tx, w.org, h, "a", "null", "enable")
		return err
	})
	if got := w.wants(h); got[0] != `{"enabled":true,"running":true}` {
		t.Errorf("enabled on the host: %s", got)
	}
	w.do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.org, h, "a", orchestrate.Trigger{})
	})
	if got := w.steps(h); got != "release services null stop, release services ssh stop, release services null, release services ssh" {
		t.Errorf("uninstalled: %s", got)
	}
}

func TestFalseAttributesOfUserReachAgent(t *testing.T) {
	w := newWorld(t)
	w.app(`{"name":"a","users":[{"name":"u","createHome":false},{"name":"v"},{"name":"w","createHome":null,"system":false}]}`)
	h := w.host("h1", "a")
	w.do(func(tx *state.Tx) error { _, err := orchestrate.Rebuild(tx, w.org, h); return err })
	if got := w.wants(h); got[0] != `{"createHome":false,"ensure":"present"}` || got[1] != `{"ensure":"present"}` || got[2] != `{"ensure":"present"}` {
		t.Errorf("got %s", got)
	}
}

func TestRequestedVersionIsNotExpectedLater(t *testing.T) {
	w := newWorld(t)
	w.app(full)
	h := w.host("h1", "full")
	for _, c := range []struct{ verb, release string }{{"update", ""}, {"update", "1.2"}, {"install", "1.2"}, {"install", ""}} {
		w.do(func(tx *state.Tx) error {
			_, err := orchestrate.RunPackageAction(tx, w.org, h, "full", "p", c.verb, c.release)
			return err
		})
		if task := w.change(h).Tasks[0]; string(task.Watch) != `{"ensure":"present"}` || task.Monitor == nil || !*task.Monitor {
			t.Errorf("%s %s is watched as %s", c.verb, c.release, task.Watch)
		}
		w.finish(h)
	}
}

func TestPackageActionsCannotContradictTheApplication(t *testing.T) {
	w := newWorld(t)
	w.app(`{"name":"a","packages":[{"name":"fixed","version":"1"},{"name":"gone","ensure":"absent"}]}`)
	h := w.host("h1", "a")
	w.do(func(tx *state.Tx) error {
		for _, name := range []string{"fixed", "gone"} {
			if _, err := orchestrate.RunPackageAction(tx, w.org, h, "a", name, "update", ""); err == nil || !strings.Contains(err.Error(), "states") {
				t.Errorf("update of %s: %v", name, err)
			}
		}
		return nil
	})
}

// A handler starts no service that is described as disabled, in the application or on the host, and restarts one without a description
// only if it runs.
func TestHandlerDoesNotStartDisabledService(t *testing.T) {
	w := newWorld(t)
	w.app(`{"name":"a","services":[{"name":"on","enabled":true},{"name":"off","enabled":false},{"name":"any"}],"handlers":[{"name":"all","on":["k"],"do":[
		{"action":"restart","resource":"service://on"},{"action":"restart","resource":"service://off"},{"action":"reload","resource":"service://off"},
		{"action":"restart","resource":"service://any"},{"action":"reload","resource":"service://any"}]}]}`)
	h := w.host("h1", "a")
	run := func() string {
		w.do(func(tx *state.Tx) error { _, err := orchestrate.RunHandler(tx, w.org, h, "a", "all"); return err })
		return w.steps(h)
	}
	if got := run(); got != "act services on restart, act services any try-restart, act services any try-reload" {
		t.Errorf("got %s", got)
	}
	w.finish(h)
	for _, service := range []string{"on", "any"} {
		w.do(func(tx *state.Tx) error {
			_, err := orchestrate.RunServiceAction(tx, w.org, h, "a", service, "disable")
			return err
		})
		w.finish(h)
	}
	if got := run(); got != "" {
		t.Errorf("all are disabled: %s", got)
	}
}
