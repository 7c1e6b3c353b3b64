package plan_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/testenv"
)

func TestInstallPlan(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.FullApp)
	w.Content(appID, "a", "hello ${_host.name}\n")
	h := w.Host("h1")
	w.Do(func(tx *state.Tx) error {
		tx.SetActor("alice")
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{Application: "full"})
		return err
	})

	const want = "apply groups g, apply users u, apply packages p, apply directories /d, apply files /a, " +
		"apply files /b, apply files /run.sh, " +
		"apply services on restart[4 5 6], apply services off, act executables /run.sh run"
	if got := w.Steps(h); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}

	c := w.Change(h)
	if c.OrderNum != 0 || c.Actor != "alice" || c.Description != "Install application full" {
		t.Errorf("change %+v", c)
	}

	for i, wantJSON := range map[int]string{
		0: `{"ensure":"present","gid":7}`,
		1: `{"createHome":true,"ensure":"present","groups":null,"home":"/home/u","loginGroup":"g","password":"$6$x$y"}`,
		2: `{"ensure":"present"}`,
		3: `{"ensure":"present","mode":"755"}`,
		4: `{"ensure":"present","mode":"644","owner":"root"}`,
		5: `{"content":"","ensure":"present"}`,
		7: `{"enabled":true,"running":true}`,
		8: `{"enabled":false,"running":false}`,
	} {
		if got := string(c.Tasks[i].Want); got != wantJSON {
			t.Errorf("task %d wants %s, not %s", i, got, wantJSON)
		}

		if c.Tasks[i].Monitor == nil || !*c.Tasks[i].Monitor {
			t.Errorf("task %d is not watched", i)
		}
	}

	if got, ok := state.Content(w.DB.Local(), w.Org, c.Tasks[4].Content); !ok || string(got) != "hello h1\n" {
		t.Errorf("content %q %v", got, ok)
	}

	if got := string(c.Tasks[9].Args); got != `{"argv":["/run.sh"]}` {
		t.Errorf("arguments %s", got)
	}

	if o := c.Tasks[4].Origin; o != (model.Origin{Application: "full", Type: "files", Name: "a"}) {
		t.Errorf("origin %+v", o)
	}
}

func TestClearPasswordIsHashedOnce(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"name":"people","users":[{"name":"u","password":"open sesame"},{"name":"locked","password":"!"}]}`)
	h := w.Host("h1", "people")
	var wants []string
	for range 2 {
		w.Do(func(tx *state.Tx) error {
			_, err := orchestrate.Reapply(tx, w.Org, h)
			return err
		})

		c := w.Change(h)
		wants = append(wants, string(c.Tasks[0].Want))
		if c.Tasks[0].Fail != "" || strings.Contains(wants[0], "sesame") ||
			!strings.Contains(wants[0], `"password":"$6$`) {
			t.Errorf("task %+v wants %s", c.Tasks[0], wants[0])
		}

		if got := string(c.Tasks[1].Want); got != `{"ensure":"present","groups":null,"password":"!"}` {
			t.Errorf("a locked account: %s", got)
		}

		w.Finish(h)
	}

	if wants[0] != wants[1] {
		t.Error("the same password got another hash")
	}
}

// Two handlers name the key: the service restarts once, after both files were written.
func TestHandlersOnOneKey(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.FullApp)
	h := w.Host("h1", "full")
	w.Set(w.Owner(model.LevelHost, h), model.Setting{Key: "x", Value: coretest.Value("1")})
	const want = "apply files /a, apply files /b, act services on restart"
	if got := w.Steps(h); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

func TestTemplateErrorBecomesTheTasks(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.FullApp)
	w.Content(appID, "a", "line\n${missing}\n")
	h := w.Host("h1")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{Application: "full"})
		return err
	})

	if fail := w.Change(h).Tasks[4].Fail; !strings.Contains(fail, "file /a: line 2, column") ||
		!strings.Contains(fail, "missing") {
		t.Errorf("got %q", fail)
	}

	if _, err := plan.RenderHostFile(w.DB.Local(), w.Org, h, "full", "a",
		resolve.SeeAll); model.CodeOf(err) != model.Invalid || !strings.Contains(err.Error(), "line 2") {
		t.Errorf("rendering: %v", err)
	}
}

func TestUninstallKeepsWhatIsShared(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.FullApp)
	w.App(`{"name":"other","packages":[{"name":"p"}],"files":[{"name":"mine","path":"/b"}],"services":[{"name":"on"}],"users":[{"name":"u"}]}`)
	h := w.Host("h1", "full", "other")
	uninstall := func(handlers bool) {
		w.Do(func(tx *state.Tx) error {
			return orchestrate.UninstallApplication(tx, w.Org, h, "full", delivery.Trigger{Handlers: handlers})
		})
	}

	dryRun := state.DryRun(w.DB.Local(), "")
	w.Must(orchestrate.UninstallApplication(dryRun, w.Org, h, "full", delivery.Trigger{}))
	w.Must(delivery.Deliver(dryRun))
	without := lookup.WithTasks(dryRun, delivery.OwnChanges(dryRun)[0])
	uninstall(true)
	const rest = "release services off stop, apply users u, apply packages p, apply files /b, release files /run.sh, " +
		"release files /a, " +
		"release directories /d, apply services on restart[3 4 5], release groups g, release services off restart[3 4 5]"
	if got := w.Steps(h); got != "act executables /run.sh run, "+strings.ReplaceAll(rest, "3 4 5", "4 5 6") {
		t.Errorf("got\n%s", got)
	}

	if got := coretest.TaskLine(t, without.Tasks); got != rest {
		t.Errorf("without handlers: got\n%s", got)
	}

	for _, task := range w.Change(h).Tasks[1:] {
		if task.Monitor == nil || *task.Monitor != (task.Origin.Application == "other") {
			t.Errorf("only the remaining application is watched, but: %+v", task)
		}
	}

	w.Refused(model.NotFound, "not installed", func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.Org, h, "full", delivery.Trigger{})
	})
}

// Repositories and what apt needs for them come before the packages; the removal has the reverse order.
func TestRepositories(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(`{"name":"debs","packages":[{"name":"p"}],
		"repositories":[{"name":"r","location":"[signed-by=/srv/key.asc] https://deb.example.com s","components":["main"]}, {"name":"shared","location":"file:/srv"}],
		"files":[{"name":"conf","path":"/etc/p.conf"},{"name":"key","path":"/srv/key.asc"},{"name":"login","path":"/etc/apt/auth.conf.d/r.conf"}],
		"services":[{"name":"s","enabled":true}]}`)
	w.App(`{"name":"other","repositories":[{"name":"shared","location":"file:/srv"}]}`)
	h := w.Host("h1", "other")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{Application: "debs"})
		return err
	})

	const want = "apply files /srv/key.asc, apply files /etc/apt/auth.conf.d/r.conf, apply repos r, " +
		"apply repos shared, apply packages p, " +
		"apply files /etc/p.conf, apply services s restart[0 1 5]"
	if got := w.Steps(h); got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}

	if got := string(w.Change(h).Tasks[2].Want); got !=
		`{"ensure":"present","location":"[signed-by=/srv/key.asc] https://deb.example.com s main"}` {
		t.Errorf("repository r wants %s", got)
	}

	w.Finish(h)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateApplication(tx, w.Org, appID,
			[]byte(`{"repositories":[{"name":"r","location":"https://deb.example.com t main"}]}`), delivery.Trigger{})
		return err
	})

	if got := w.Steps(h); got != "apply repos shared, apply repos r" {
		t.Errorf("after an edit: %s", got)
	}

	w.Finish(h)
	w.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, w.Org, h, "debs", delivery.Trigger{})
	})
	if got := w.Steps(h); !strings.Contains(got, "release packages p, release repos r") {
		t.Errorf("uninstalled: %s", got)
	}
}

func TestLiveActions(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.FullApp)
	h := w.Host("h1", "full")
	for _, c := range []struct {
		want, wantJSON string
		do             func(tx *state.Tx) (*model.Change, error)
	}{
		{"apply files /a", `{"content":"","ensure":"present","mode":"644","owner":"root"}`,
			func(tx *state.Tx) (*model.Change, error) {
				return orchestrate.ApplyFile(tx, w.Org, h, "full", "a")
			}},
		{"act services on restart", "", func(tx *state.Tx) (*model.Change, error) {
			return orchestrate.RunServiceAction(tx, w.Org, h, "full", "on", "restart")
		}},
		{"apply services on", `{"enabled":true,"running":true}`, func(tx *state.Tx) (*model.Change, error) {
			return orchestrate.RunServiceAction(tx, w.Org, h, "full", "on", "update")
		}},
		{"apply services on", `{"enabled":false,"running":false}`, func(tx *state.Tx) (*model.Change, error) {
			return orchestrate.RunServiceAction(tx, w.Org, h, "full", "on", "disable")
		}},
		{"apply services on", `{"enabled":true,"running":true}`, func(tx *state.Tx) (*model.Change, error) {
			return orchestrate.RunServiceAction(tx, w.Org, h, "full", "on", "enable")
		}},
		{"apply packages p", `{"ensure":"present","version":"1.2"}`, func(tx *state.Tx) (*model.Change, error) {
			return orchestrate.RunPackageAction(tx, w.Org, h, "full", "p", "install", "1.2")
		}},
		{"apply packages p", `{"ensure":"latest"}`, func(tx *state.Tx) (*model.Change, error) {
			return orchestrate.RunPackageAction(tx, w.Org, h, "full", "p", "update", "")
		}},
		{"apply files /a, act services on restart", `{"content":"","ensure":"present","mode":"644","owner":"root"}`,
			func(tx *state.Tx) (*model.Change, error) {
				return orchestrate.RunHandler(tx, w.Org, h, "full", "first")
			}},
	} {
		var key string
		w.Do(func(tx *state.Tx) error {
			change, err := c.do(tx)
			if err != nil {
				return err
			}

			// Enabling or disabling a service is a revision, so delivery creates its change.
			if change == nil {
				w.Must(delivery.Deliver(tx))
				change = delivery.OwnChanges(tx)[0]
			}

			key = change.ID
			return nil
		})

		if got := w.Change(h); w.Steps(h) != c.want || string(got.Tasks[0].Want) != c.wantJSON || got.ID != key {
			t.Errorf("got %s %s", w.Steps(h), got.Tasks[0].Want)
		}

		w.Finish(h)
	}

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.Reapply(tx, w.Org, h)
		return err
	})

	if got := w.Steps(h); !strings.HasPrefix(got, "apply groups g, ") || strings.Contains(got, "act") {
		t.Errorf("rebuild: %s", got)
	}
}

func TestLiveActionsRefused(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.FullApp)
	h := w.Host("h1", "full")
	var bare string
	w.Do(func(tx *state.Tx) error {
		row, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "bare", Applications: []string{"full"}})
		bare = row.ID
		return err
	})

	w.Refused(model.NotFound, `no file "z"`, func(tx *state.Tx) error {
		_, err := orchestrate.ApplyFile(tx, w.Org, h, "full", "z")
		return err
	})

	w.Refused(model.Invalid, "use start, stop, restart", func(tx *state.Tx) error {
		_, err := orchestrate.RunServiceAction(tx, w.Org, h, "full", "on", "kill")
		return err
	})

	w.Refused(model.Conflict, "has no instance", func(tx *state.Tx) error {
		_, err := orchestrate.RunHandler(tx, w.Org, bare, "full", "first")
		return err
	})

	w.Refused(model.Conflict, "has no instance", func(tx *state.Tx) error {
		_, err := orchestrate.Reapply(tx, w.Org, bare)
		return err
	})
}

func TestDisableIsRemembered(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.FullApp)
	h := w.Host("h1", "full")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.RunServiceAction(tx, w.Org, h, "full", "on", "disable")
		return err
	})

	installation, _, err := lookup.InstallationByName(w.DB.Local(), w.Org, h, "full")
	if err != nil {
		t.Fatal(err)
	}

	if doc := document.ApplicationContext(w.DB.Local(), installation,
		lookup.Show{}); string(model.ToJSON(doc.Services)) != `[{"name":"on","enabled":false}]` {
		t.Errorf("overrides %s", model.ToJSON(doc.Services))
	}

	w.Finish(h)
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.UpdateContext(tx, w.Org, h, "full",
			[]byte(`{"services":[{"name":"off","enabled":true}]}`), delivery.Trigger{})
		return err
	})

	if got := w.Steps(h); got != "apply services on, apply services off" {
		t.Errorf("switched: %s", got)
	}

	w.Refused(model.Invalid, `names "z"`, func(tx *state.Tx) error {
		_, err := orchestrate.UpdateContext(tx, w.Org, h, "full",
			[]byte(`{"services":[{"name":"z"}]}`), delivery.Trigger{})
		return err
	})
}

func TestChangedApplicationIsApplied(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.FullApp)
	h := w.Host("h1", "full")
	update := func(patch string, tr delivery.Trigger) {
		w.Do(func(tx *state.Tx) error {
			_, err := orchestrate.UpdateApplication(tx, w.Org, appID, []byte(patch), tr)
			return err
		})
	}

	update(`{"description":"new","files":[]}`, delivery.Trigger{})
	if got := w.Steps(h); got != "" {
		t.Errorf("nothing differs, and files change in their collection only: %s", got)
	}

	update(`{"packages":[{"name":"q"}],"users":[]}`, delivery.Trigger{})
	if got := w.Steps(h); got != "apply packages q, release packages p, release users u" {
		t.Errorf("got %s", got)
	}

	w.Finish(h)
	update(`{"directories":[]}`, delivery.Trigger{Force: true})
	if got := w.Steps(h); !strings.HasPrefix(got, "apply groups g, apply packages q") ||
		!strings.HasSuffix(got, "release directories /d") {
		t.Errorf("by force: %s", got)
	}
}

func TestRetry(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.FullApp)
	h := w.Host("h1")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{Application: "full"})
		return err
	})

	w.Refused(model.Conflict, "not processed yet", func(tx *state.Tx) error {
		_, err := delivery.RetryChange(tx, w.Org, h, 0, false)
		return err
	})

	c := w.Change(h)
	w.Do(func(tx *state.Tx) error { // file b could not be written, all behind it is skipped; file a was changed
		e, _ := agents.EditChange(tx, c.ID)
		for i := range e.Tasks {
			e.Tasks[i].Outcome = model.OutcomeOK
			if i >= 5 {
				e.Tasks[i].Outcome = model.OutcomeError
				e.Tasks[i].Error = "skipped"
			}
		}

		e.Tasks[4].Changed = true
		e.Tasks[9].Outcome = model.OutcomeInterrupted
		e.Done = true
		return agents.PutChange(tx, e)
	})

	if s := document.HostState(w.DB.Local(), h); s != model.HostError {
		t.Errorf("state %s", s)
	}

	w.Content(appID, "b", "now there")

	// The script was interrupted, so the edit leaves the failed actions to the user.
	const afterUpload = "apply files /b, apply files /run.sh, apply services on restart[0 1], apply services off"
	if got := w.Steps(h); got != afterUpload {
		t.Errorf("after the upload: %s, want %s", got, afterUpload)
	}

	w.Finish(h)
	if s := document.HostState(w.DB.Local(), h); s != model.HostError {
		t.Errorf("state %s after the upload", s)
	}

	retry := func(skip bool) {
		w.Do(func(tx *state.Tx) error {
			_, err := delivery.RetryChange(tx, w.Org, h, 0, skip)
			return err
		})
	}

	// The upload has already applied the other resources, so only the rest of the _install handler is left.
	retry(true)
	const rest = "apply files /a"
	if got := w.Steps(h); got != rest {
		t.Errorf("got\n%s\nwant\n%s", got, rest)
	}

	w.Finish(h)
	if s := document.HostState(w.DB.Local(), h); s != model.HostReady {
		t.Errorf("state %s after the retry", s)
	}

	retry(false)
	if got := w.Change(h).Tasks; len(got) != 1 || got[0].Description != "Nothing is left to do" {
		t.Errorf("the retry of a finished installation is %s", w.Steps(h))
	}

	w.Finish(h)
	w.Refused(model.Conflict, "nothing to retry", func(tx *state.Tx) error {
		_, err := delivery.RetryChange(tx, w.Org, h, 1, false)
		return err
	})
}

func TestDemoLoadBalancer(t *testing.T) {
	t.Parallel()
	dir := testenv.Shared(t, "demo-apps/lb")
	doc, err := os.ReadFile(filepath.Join(dir, "definition.json"))
	if err != nil {
		t.Fatal(err)
	}

	text, err := os.ReadFile(filepath.Join(dir, "files", "nginx.conf"))
	if err != nil {
		t.Fatal(err)
	}

	w := coretest.New(t)
	w.Content(w.App(string(doc)), "nginx.conf", string(text))
	h := w.Host("lb")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{
			Application: "Cluster-LoadBalancer",
			Settings:    []model.Setting{{Key: "upstream", Value: coretest.Value(`["10.0.0.1:80"]`)}},
		})

		return err
	})

	if got := w.Steps(h); got !=
		"apply packages nginx, apply files /etc/nginx/nginx.conf, apply services nginx restart[1]" {
		t.Errorf("install: %s", got)
	}

	got, _ := state.Content(w.DB.Local(), w.Org, w.Change(h).Tasks[1].Content)
	if !strings.Contains(string(got), "    server 10.0.0.1:80 fail_timeout=30s;\n") ||
		strings.Contains(string(got), "<#") {
		t.Errorf("rendered:\n%s", got)
	}

	w.Finish(h)
	w.Set(w.Context(h, "Cluster-LoadBalancer"), model.Setting{Key: "upstream", Value: coretest.Value(`["10.0.0.2:80"]`)})
	if got := w.Steps(h); got != "apply files /etc/nginx/nginx.conf, act services nginx restart" {
		t.Errorf("upstream changed: %s", got)
	}
}
