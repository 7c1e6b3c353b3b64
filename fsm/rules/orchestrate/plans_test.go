package orchestrate_test

import (
	"crypto/rand"
	"encoding/base64"
	"strings"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/agents"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// handlersOf returns an application with three files, two services and the given handlers.
func handlersOf(handlers string) string {
	return `{"name":"app","files":[{"name":"a","path":"/a"},{"name":"b","path":"/b"},{"name":"run","path":"/run"}],
"services":[{"name":"s","enabled":true},{"name":"t","enabled":true}],"handlers":[` + handlers + `]}`
}

// TestHandlerPlans checks the steps that a change of the keys x and y causes.
func TestHandlerPlans(t *testing.T) {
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
			"apply files /a, act services s restart", "apply files /a, act services s restart, apply files /b, act services t restart",
		},
		"a script that was run stays where it was": {
			[]string{do(x, "execute file://run", "update file://a"), do(y, "execute file://run", "update file://b")},
			"act executables /run run, apply files /a", "act executables /run run, apply files /a, apply files /b",
		},
		"a handler on another key": {[]string{do(`"z"`, "update file://a")}, "", ""},
		"a handler without steps":  {[]string{do(both)}, "", ""},
		"install and uninstall are no keys": {
			[]string{do(`"_install","_uninstall"`, "execute file://run")}, "", "",
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.app(handlersOf(strings.Join(c.handlers, ",")))
			h := w.host("h1", "app")
			host := w.owner(model.LevelHost, h)
			w.set(host, model.Setting{Key: "x", Value: value("1")})
			if got := w.steps(h); got != c.x {
				t.Errorf("x changed:\n got %s\nwant %s", got, c.x)
			}
			w.finish(h)
			w.do(func(tx *state.Tx) error {
				return orchestrate.BulkSettings(tx, host, []model.Setting{{Key: "x", Value: value("2")}, {Key: "y", Value: value("2")}}, true, orchestrate.Trigger{Handlers: true})
			})
			if got := w.steps(h); got != c.xy {
				t.Errorf("both changed:\n got %s\nwant %s", got, c.xy)
			}
		})
	}
}

func TestInstallHandlersRunOnce(t *testing.T) {
	w := newWorld(t)
	w.app(handlersOf(`{"on":["_install","x"],"do":[{"action":"execute","resource":"file://run"}]},{"on":["_uninstall"],"do":[{"action":"execute","resource":"file://run"}]}`))
	h := w.host("h1")
	count := func() int { return strings.Count(w.steps(h), "act executables /run run") }
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.org, h, model.ApplicationContext{Application: "app", Settings: []model.Setting{{Key: "x", Value: value("1")}}})
		return err
	})
	if count() != 1 {
		t.Errorf("installed with a setting: %s", w.steps(h))
	}
	w.finish(h)
	w.do(func(tx *state.Tx) error { _, err := orchestrate.Rebuild(tx, w.org, h); return err })
	if count() != 0 {
		t.Errorf("a rebuild runs handlers: %s", w.steps(h))
	}
	w.finish(h)
	w.do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.org, h, "app", orchestrate.Trigger{Handlers: true})
	})
	if got := w.steps(h); count() != 1 || !strings.HasPrefix(got, "act executables") {
		t.Errorf("uninstalled: %s", got)
	}
}

// After the value is set, a retry succeeds.
func TestMissingTemplateValueFailsTheChange(t *testing.T) {
	w := newWorld(t)
	appID := w.app(handlersOf(""))
	w.content(appID, "b", "one\n  ${who}\n")
	h := w.enrol("a1", "h1")
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.org, h, model.ApplicationContext{Application: "app"})
		return err
	})
	c := w.change(h)
	fail := c.Tasks[1].Fail
	if !strings.Contains(fail, "file b: line 2, column") || !strings.Contains(fail, "who") || c.Tasks[0].Fail != "" {
		t.Fatalf("the plan says %q", fail)
	}
	w.order(h, "O1")
	w.reply("a1", "O1", agents.StepOutcome{Step: 0, OK: true, Changed: true})
	w.reply("a1", "O1", agents.StepOutcome{Step: 1, Error: fail})
	for i := 2; i < len(c.Tasks); i++ {
		w.reply("a1", "O1", agents.StepOutcome{Step: i, Skipped: true})
	}
	view, err := orchestrate.GetChange(w.db.Local(), w.org, h, c.OrderNum, plan.SeeAll)
	if err != nil || !view.Done || view.Tasks[1].Error != fail || view.Tasks[2].Error == "" {
		t.Errorf("the change is shown as %+v, %v", view, err)
	}
	if got := document.HostState(w.db.Local(), h); got != model.HostError {
		t.Errorf("the host is %s", got)
	}
	again := func() *model.Change {
		t.Helper()
		var c2 *model.Change
		w.do(func(tx *state.Tx) error {
			var err error
			c2, err = orchestrate.RetryChange(tx, w.org, h, c.OrderNum, false)
			return err
		})
		return c2
	}
	if got := again(); got.Tasks[0].Fail != fail {
		t.Errorf("retried with the value still missing: %q", got.Tasks[0].Fail)
	}
	w.finish(h, 0)
	w.set(w.owner(model.LevelHost, h), model.Setting{Key: "who", Value: value(`"me"`)})
	got := again()
	if got.Tasks[0].Fail != "" || got.Tasks[0].Resource != "/b" {
		t.Errorf("retried with the value: %+v", got.Tasks[0])
	}
	if text, ok := state.Content(w.db.Local(), w.org, got.Tasks[0].Content); !ok || string(text) != "one\n  me\n" {
		t.Errorf("content %q", text)
	}
	// File a was written in the first attempt, so its restarts are added to those for file b.
	if steps := w.steps(h); !strings.Contains(steps, "act services s restart") || !strings.Contains(steps, "act services t restart") {
		t.Errorf("steps %s", steps)
	}
}

// A retry checks what was interrupted, carries out what was skipped, and leaves out what is done.
func TestRetryAfterInterruption(t *testing.T) {
	for name, c := range map[string]struct {
		skip bool
		want string
	}{
		"again":    {false, "act executables /run run, apply files /a"},
		"left out": {true, "apply files /a"},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.app(handlersOf(`{"name":"h","on":["x"],"do":[{"action":"update","resource":"file://b"},{"action":"execute","resource":"file://run"},{"action":"update","resource":"file://a"}]}`))
			h := w.host("h1", "app")
			w.do(func(tx *state.Tx) error {
				if err := state.Put(tx, &model.Agent{ID: "a1", OrgID: w.org, EnvID: w.env, HostID: h}); err != nil {
					return err
				}
				return state.Put(tx, &model.AgentSync{AgentID: "a1", Epoch: tx.Epoch()})
			})
			w.do(func(tx *state.Tx) error { _, err := orchestrate.RunHandler(tx, w.org, h, "app", "h"); return err })
			num := w.change(h).OrderNum
			w.order(h, "O1")
			w.reply("a1", "O1", agents.StepOutcome{Step: 0, OK: true})
			w.reply("a1", "O1", agents.StepOutcome{Step: 1, Interrupted: true})
			w.reply("a1", "O1", agents.StepOutcome{Step: 2, Skipped: true})
			w.do(func(tx *state.Tx) error { _, err := orchestrate.RetryChange(tx, w.org, h, num, c.skip); return err })
			if got := w.steps(h); got != c.want {
				t.Errorf("got %s, want %s", got, c.want)
			}
			if d := w.change(h).Description; !strings.Contains(d, "retry of change") {
				t.Errorf("description %q", d)
			}
		})
	}
}

// A task whose resource is no longer declared is repeated as it was planned.
func TestRetryOfADeletedResource(t *testing.T) {
	w := newWorld(t)
	appID := w.app(handlersOf(""))
	w.content(appID, "a", "kept")
	h := w.host("h1", "app")
	w.do(func(tx *state.Tx) error { _, err := orchestrate.ApplyFile(tx, w.org, h, "app", "a"); return err })
	num := w.change(h).OrderNum
	w.finish(h, 0)
	w.do(func(tx *state.Tx) error { return orchestrate.DeleteFile(tx, w.org, appID, "a") })
	w.finish(h) // the one that removes it
	w.do(func(tx *state.Tx) error { _, err := orchestrate.RetryChange(tx, w.org, h, num, false); return err })
	task := w.change(h).Tasks[0]
	if text, ok := state.Content(w.db.Local(), w.org, task.Content); !ok || string(text) != "kept" || task.Fail != "" {
		t.Errorf("task %+v with %q", task, text)
	}
}

// If two applications declare the same resources, only the last uninstallation removes them.
func TestSharedResourcesSurviveInAnyOrder(t *testing.T) {
	const doc = `{"name":"NAME","packages":[{"name":"p"}],"files":[{"name":"NAME-file","path":"/shared"}],"services":[{"name":"s","enabled":true}],
"directories":[{"name":"d","path":"/d"}],"users":[{"name":"u"}],"groups":[{"name":"g"}]}`
	for _, order := range [][2]string{{"one", "two"}, {"two", "one"}} {
		w := newWorld(t)
		for _, name := range order {
			w.app(strings.ReplaceAll(doc, "NAME", name))
		}
		h := w.host("h1", "one", "two")
		off := func(name string) string {
			w.do(func(tx *state.Tx) error {
				return orchestrate.UninstallApplication(tx, w.org, h, name, orchestrate.Trigger{Handlers: true})
			})
			steps := w.steps(h)
			w.finish(h)
			return steps
		}
		if got := off(order[0]); got != "apply groups g, apply users u, apply packages p, apply directories /d, apply files /shared, apply services s restart[4]" {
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
	w := newWorld(t)
	w.app(`{"name":"one","packages":[{"name":"p"},{"name":"q"}]}`)
	w.app(`{"name":"two","packages":[{"name":"p"}]}`)
	h := w.host("h1", "one")
	w.do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.org, h, "one", orchestrate.Trigger{})
	})
	failed := w.change(h).OrderNum
	w.partly(h, 0)
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.org, h, model.ApplicationContext{Application: "two"})
		return err
	})
	w.finish(h)
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.RetryChange(tx, w.org, h, failed, false)
		return err
	})
	if got := w.steps(h); got != "release packages q" {
		t.Errorf("got %s", got)
	}
}

func TestCloneIsIndependent(t *testing.T) {
	w := newWorld(t)
	appID := w.app(web)
	w.content(appID, "conf", "first")
	h := w.host("h1", "web")
	w.set(w.context(h, "web"), model.Setting{Key: "port", Value: value("7"), Schema: value(`{"secret":true}`)})
	w.finish(h)
	var hostClone, appClone string
	w.do(func(tx *state.Tx) error {
		a, err := orchestrate.CloneApplication(tx, w.org, appID, "copy")
		if err != nil {
			return err
		}
		c, err := orchestrate.CloneHost(tx, w.org, h)
		if err != nil {
			return err
		}
		second, err := orchestrate.CloneHost(tx, w.org, h)
		if err == nil && second.Name != "h1-clone-2" {
			t.Errorf("the second clone is named %q", second.Name)
		}
		appClone, hostClone = a.ID, c.ID
		return err
	})
	w.content(appClone, "conf", "second")
	w.set(w.context(hostClone, "web"), model.Setting{Key: "port", Value: value("9")})
	if text, err := orchestrate.FileContent(w.db.Local(), w.org, appID, "conf"); err != nil || string(text) != "first" {
		t.Errorf("the original has the content %q %v", text, err)
	}
	if o, err := plan.Origin(w.db.Local(), w.org, h, "web", "port"); err != nil || string(o.Value) != "7" {
		t.Errorf("the original has port %s %v", o.Value, err)
	}
	mine, err1 := document.Files(w.db.Local(), w.org, appID)
	theirs, err2 := document.Files(w.db.Local(), w.org, appClone)
	if err1 != nil || err2 != nil || mine[0].UUID == theirs[0].UUID {
		t.Errorf("a file and its copy have one id: %v %v", err1, err2)
	}
	w.do(func(tx *state.Tx) error { return orchestrate.DeleteHost(tx, w.org, hostClone) })
	if got := document.HostState(w.db.Local(), h); got != model.HostReady {
		t.Errorf("the original is %s", got)
	}
}

// TestLargeFiles installs files, rendered and not, that do not fit one commit.
func TestLargeFiles(t *testing.T) {
	w := newWorld(t)
	appID := w.app(handlersOf(""))
	h := w.host("h1")
	junk := make([]byte, 300<<10)
	if _, err := rand.Read(junk); err != nil {
		t.Fatal(err)
	}
	put := func(file string, content []byte) {
		t.Helper()
		w.do(func(tx *state.Tx) error { return orchestrate.PutFileContent(tx, w.org, appID, file, content) })
	}
	install := func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.org, h, model.ApplicationContext{Application: "app"})
		return err
	}
	put("a", append([]byte{0}, junk...))
	put("b", []byte(base64.StdEncoding.EncodeToString(junk)+"${_host.name}"))
	w.do(install)
	for i, want := range []int{len(junk) + 1, len(junk)/3*4 + 2} {
		if got, ok := state.Content(w.db.Local(), w.org, w.change(h).Tasks[i].Content); !ok || len(got) != want {
			t.Errorf("large file %d has %d bytes, want %d", i, len(got), want)
		}
	}
}
