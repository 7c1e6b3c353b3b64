package plan_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// TestHandlerPlans checks the steps that a change of the keys x and y causes.
func TestHandlerPlans(t *testing.T) {
	t.Parallel()
	do := func(on string, steps ...string) string {
		var parts []string
		for _, s := range steps {
			action, resource, _ := strings.Cut(s, " ")
			parts = append(parts, `{"action":"`+action+`","resource":"`+resource+`"}`)
		}

		return `{"on":[` + on + `],"do":[` + strings.Join(parts, ",") + `]}`
	}

	const x, y, both = `"x"`, `"y"`, `"x","y"`
	for name, c := range map[string]struct {
		handlers []string
		x, xy    string // steps when x changes; when both change at once
	}{
		"in the order written": {
			[]string{do(x, "restart service://s", "update file://a")},
			"act services s restart, apply files /a", "act services s restart, apply files /a",
		},
		"one handler for two keys runs once": {
			[]string{do(both, "update file://a", "execute file://run")},
			"apply files /a, act executables /run run", "apply files /a, act executables /run run",
		},
		"each step once, a restart behind the last file": {
			[]string{do(x, "update file://a", "restart service://s"), do(y, "update file://b", "restart service://s")},
			"apply files /a, act services s restart", "apply files /a, apply files /b, act services s restart",
		},
		"restart and reload are two things": {
			[]string{do(x, "reload service://s"), do(y, "restart service://s")},
			"act services s reload", "act services s reload, act services s restart",
		},
		"two services do not wait for each other": {
			[]string{do(x, "update file://a", "restart service://s"), do(y, "update file://b", "restart service://t")},
			"apply files /a, act services s restart",
			"apply files /a, act services s restart, apply files /b, act services t restart",
		},
		"a script that was run stays where it was": {
			[]string{do(x, "execute file://run", "update file://a"), do(y, "execute file://run", "update file://b")},
			"act executables /run run, apply files /a", "act executables /run run, apply files /a, apply files /b",
		},
		"a handler on another key": {[]string{do(`"z"`, "update file://a")}, "", ""},
		"a handler without steps":  {[]string{do(both)}, "", ""},
		"install and uninstall are not keys": {
			[]string{do(`"_install","_uninstall"`, "execute file://run")}, "", "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := coretest.New(t)
			w.App(coretest.HandlersOf(strings.Join(c.handlers, ",")))
			h := w.Host("h1", "app")
			host := w.Owner(model.LevelHost, h)
			w.Set(host, model.Setting{Key: "x", Value: coretest.Value("1")})
			if got := w.Steps(h); got != c.x {
				t.Errorf("x changed:\n got %s\nwant %s", got, c.x)
			}

			w.Finish(h)
			w.Do(func(tx *state.Tx) error {
				return orchestrate.BulkSettings(tx, host,
					[]model.Setting{
						{Key: "x", Value: coretest.Value("2")},
						{Key: "y", Value: coretest.Value("2")},
					}, true, delivery.Trigger{Handlers: true})
			})

			if got := w.Steps(h); got != c.xy {
				t.Errorf("both changed:\n got %s\nwant %s", got, c.xy)
			}
		})
	}
}

func TestInstallHandlersRunOnce(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.HandlersOf(
		`{"on":["_install","x"],"do":[{"action":"execute","resource":"file://run"}]},{"on":["_uninstall"],"do":[{"action":"execute","resource":"file://run"}]}`))
	h := w.Host("h1")
	count := func() int { return strings.Count(w.Steps(h), "act executables /run run") }
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{
			Application: "app",
			Settings:    []model.Setting{{Key: "x", Value: coretest.Value("1")}},
		})

		return err
	})

	if count() != 1 {
		t.Errorf("installed with a setting: %s", w.Steps(h))
	}

	w.Finish(h)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.Reapply(tx, w.Org, h)
		return err
	})

	if count() != 0 {
		t.Errorf("a rebuild runs handlers: %s", w.Steps(h))
	}

	w.Finish(h)
	w.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.Org, h, "app", delivery.Trigger{Handlers: true})
	})
	if got := w.Steps(h); count() != 1 || !strings.HasPrefix(got, "act executables") {
		t.Errorf("uninstalled: %s", got)
	}
}

// After the value is set, a retry succeeds.
func TestMissingTemplateValueFailsTheChange(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.HandlersOf(""))
	w.Content(appID, "b", "one\n  ${who}\n")
	h := w.Enroll("a1", "h1")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{Application: "app"})
		return err
	})

	c := w.Change(h)
	fail := c.Tasks[1].Fail
	if !strings.Contains(fail, "file /b: line 2, column") || !strings.Contains(fail, "who") || c.Tasks[0].Fail != "" {
		t.Fatalf("the plan says %q", fail)
	}

	w.Order(h, "O1")
	w.Reply("a1", "O1", agents.StepOutcome{Step: 0, OK: true, Changed: true})
	w.Reply("a1", "O1", agents.StepOutcome{Step: 1, Error: fail})
	for i := 2; i < len(c.Tasks); i++ {
		w.Reply("a1", "O1", agents.StepOutcome{Step: i, Skipped: true})
	}

	view, err := delivery.GetChange(w.DB.Local(), w.Org, h, c.OrderNum, resolve.SeeAll)
	if err != nil || !view.Done || view.Tasks[1].Error != fail || view.Tasks[2].Error == "" {
		t.Errorf("the change is shown as %+v, %v", view, err)
	}

	if got := document.HostState(w.DB.Local(), h); got != model.HostError {
		t.Errorf("the host is %s", got)
	}

	again := func() *model.Change {
		t.Helper()
		var c2 *model.Change
		w.Do(func(tx *state.Tx) error {
			var err error
			c2, err = delivery.RetryChange(tx, w.Org, h, c.OrderNum, false)
			return err
		})

		return c2
	}

	if got := again(); got.Tasks[0].Fail != fail {
		t.Errorf("retried with the value still missing: %q", got.Tasks[0].Fail)
	}

	partly(w, h, 0)
	w.Set(w.Owner(model.LevelHost, h), model.Setting{Key: "who", Value: coretest.Value(`"me"`)})
	got := again()
	if got.Tasks[0].Fail != "" || got.Tasks[0].Resource != "/b" {
		t.Errorf("retried with the value: %+v", got.Tasks[0])
	}

	if text, ok := state.Content(w.DB.Local(), w.Org, got.Tasks[0].Content); !ok || string(text) != "one\n  me\n" {
		t.Errorf("content %q", text)
	}

	// File a was written in the first attempt, and the agent keeps its restarts until the services are applied.
	if steps := coretest.TaskLine(t, got.Tasks); steps !=
		"apply files /b, apply files /run, apply services s restart[0 1], apply services t restart[0 1]" {
		t.Errorf("steps %s", steps)
	}
}

// A retry checks what was interrupted, carries out what was skipped, and leaves out what is done.
func TestRetryAfterInterruption(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		skip bool
		want string
	}{
		"again":    {false, "act executables /run run, apply files /a"},
		"left out": {true, "apply files /a"},
	} {
		t.Run(name, func(t *testing.T) {
			w := coretest.New(t)
			w.App(coretest.HandlersOf(
				`{"name":"h","on":["x"],"do":[{"action":"update","resource":"file://b"},{"action":"execute","resource":"file://run"},{"action":"update","resource":"file://a"}]}`))
			h := w.Host("h1", "app")
			w.Do(func(tx *state.Tx) error {
				if err := state.Put(tx, &model.Agent{ID: "a1", OrgID: w.Org, EnvID: w.Env, HostID: h}); err != nil {
					return err
				}

				return state.Put(tx, &model.AgentSync{AgentID: "a1", Epoch: tx.Epoch()})
			})

			w.Do(func(tx *state.Tx) error {
				_, err := orchestrate.RunHandler(tx, w.Org, h, "app", "h")
				return err
			})

			num := w.Change(h).OrderNum
			w.Order(h, "O1")
			w.Reply("a1", "O1", agents.StepOutcome{Step: 0, OK: true})
			w.Reply("a1", "O1", agents.StepOutcome{Step: 1, Interrupted: true})
			w.Reply("a1", "O1", agents.StepOutcome{Step: 2, Skipped: true})
			w.Do(func(tx *state.Tx) error {
				_, err := delivery.RetryChange(tx, w.Org, h, num, c.skip)
				return err
			})

			if got := w.Steps(h); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}

			if d := w.Change(h).Description; !strings.Contains(d, "(attempt 2)") {
				t.Errorf("description %q", d)
			}
		})
	}
}

func TestRetryDoesNotBringBackADeletedResource(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.HandlersOf(""))
	w.Content(appID, "a", "kept")
	h := w.Host("h1", "app")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.ApplyFile(tx, w.Org, h, "app", "a")
		return err
	})

	num := w.Change(h).OrderNum
	w.Finish(h, 0)
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteFile(tx, w.Org, appID, "a") })
	w.Finish(h) // the one that removes it
	w.Refused(model.Conflict, "nothing to retry", func(tx *state.Tx) error {
		_, err := delivery.RetryChange(tx, w.Org, h, num, false)
		return err
	})
}

// If two applications declare the same resources, only the last uninstallation removes them.
func TestSharedResourcesSurviveInAnyOrder(t *testing.T) {
	t.Parallel()
	const doc = `{"name":"NAME","packages":[{"name":"p"}],"files":[{"name":"NAME-file","path":"/shared"}],"services":[{"name":"s","enabled":true}],
"directories":[{"name":"d","path":"/d"}],"users":[{"name":"u"}],"groups":[{"name":"g"}]}`
	for _, order := range [][2]string{{"one", "two"}, {"two", "one"}} {
		w := coretest.New(t)
		for _, name := range order {
			w.App(strings.ReplaceAll(doc, "NAME", name))
		}

		h := w.Host("h1", "one", "two")
		off := func(name string) string {
			w.Do(func(tx *state.Tx) error {
				return orchestrate.UninstallApplication(tx, w.Org, h, name, delivery.Trigger{Handlers: true})
			})
			steps := w.Steps(h)
			w.Finish(h)
			return steps
		}

		if got := off(order[0]); got != "apply groups g, apply users u, apply packages p, apply directories /d, "+
			"apply files /shared, apply services s restart[4]" {
			t.Errorf("%s went and took along %s", order[0], got)
		}

		const all = "release services s stop, release files /shared, release packages p, release users u, release directories /d, " +
			"release groups g, release services s restart[1]"
		if got := off(order[1]); got != all {
			t.Errorf("the last one took along %s", got)
		}
	}
}

func TestRetryOfUninstallLeavesWhatIsDeclaredAgain(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"name":"one","packages":[{"name":"p"},{"name":"q"}]}`)
	w.App(`{"name":"two","packages":[{"name":"p"}]}`)
	h := w.Host("h1", "one")
	w.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.Org, h, "one", delivery.Trigger{})
	})
	failed := w.Change(h).OrderNum
	partly(w, h, 0)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{Application: "two"})
		return err
	})

	w.Finish(h)
	w.Do(func(tx *state.Tx) error {
		_, err := delivery.RetryChange(tx, w.Org, h, failed, false)
		return err
	})

	if got := w.Steps(h); got != "release packages q" {
		t.Errorf("got %s", got)
	}
}

func TestRetryOfUninstallKeepsItsOptions(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.FullApp)
	h := w.Host("h1", "full")
	w.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.Org, h, "full", delivery.Trigger{Purge: true})
	})

	num := w.Change(h).OrderNum
	w.Do(func(tx *state.Tx) error { return coretest.Err(delivery.CancelChange(tx, w.Org, h, num)) })
	w.Do(func(tx *state.Tx) error { return coretest.Err(delivery.RetryChange(tx, w.Org, h, num, false)) })
	for _, task := range w.Change(h).Tasks {
		if !task.Purge {
			t.Errorf("the retry of a purge without handlers has the task %q", task.Description)
		}
	}
}
