package orchestrate_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestAdoptRefusesATakenName(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.Host("h1")
	w.Refused(model.Conflict, "has a machine already", func(tx *state.Tx) error {
		_, err := orchestrate.AdoptHost(tx, w.Org, w.Env, "h1")
		return err
	})
}

func TestChangesOfAHost(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h := w.Host("h1", "web")
	for range 3 {
		w.Draft(h, 1)
	}

	all, err := delivery.Changes(w.DB.Local(), w.Org, h, delivery.ChangeFilter{Processed: true}, resolve.SeeAll)
	if err != nil || len(all) != 4 {
		t.Fatalf("%d changes, %v", len(all), err)
	}

	for i, c := range all {
		if c.OrderNum != i || c.Key == "" || c.Description == "" || c.Done != (i == 0) {
			t.Errorf("change %d: %+v", i, c)
		}
	}

	w.Do(func(tx *state.Tx) error { // 1 is on its way
		c, _ := state.Edit[model.Change](tx, all[1].UUID)
		c.Order = "O"
		return state.Put(tx, c)
	})

	w.Refused(model.Conflict, "on its way", func(tx *state.Tx) error { return delivery.DeleteChange(tx, w.Org, h, 1) })
	w.Refused(model.NotFound, "no change 9", func(tx *state.Tx) error { return delivery.DeleteChange(tx, w.Org, h, 9) })
	w.Do(func(tx *state.Tx) error { return delivery.DeleteChange(tx, w.Org, h, 3) })
	w.Do(func(tx *state.Tx) error { return delivery.DeleteChanges(tx, w.Org, h, true) })
	if _, err := delivery.GetChange(w.DB.Local(), w.Org, h, 0, resolve.SeeAll); model.CodeOf(err) != model.NotFound {
		t.Errorf("change 0: %v", err)
	}

	w.Do(func(tx *state.Tx) error { return delivery.DeleteChanges(tx, w.Org, h, false) })
	left, _ := delivery.Changes(w.DB.Local(), w.Org, h, delivery.ChangeFilter{Processed: true}, resolve.SeeAll)
	if len(left) != 1 || left[0].OrderNum != 1 {
		t.Errorf("left: %+v", left)
	}

	w.Set(w.Owner(model.LevelHost, h), model.Setting{Key: "port", Value: coretest.Value("4")})
	if _, err := delivery.GetChange(w.DB.Local(), w.Org, h, 4, resolve.SeeAll); err != nil {
		t.Errorf("a number was given twice: %v", err)
	}
}

func TestApplicationsAndTheirParts(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.FullApp)
	w.Refused(model.Invalid, `file "a": template: line 2, column`, func(tx *state.Tx) error {
		return orchestrate.PutFileContent(tx, w.Org, appID, "a", []byte("x\n<#if>\n"))
	})
	w.Content(appID, "a", "${_host.name}")
	w.Do(func(tx *state.Tx) error {
		f, err := orchestrate.UpdateFile(tx, w.Org, appID, "a", []byte(`{"name":"c","mode":"600"}`))
		if f.Name != "c" || f.Mode != "600" || f.Path != "/a" || f.Version != 3 || f.UUID == "" {
			t.Errorf("got %+v", f)
		}

		return err
	})

	if text, err := orchestrate.FileContent(w.DB.Local(), w.Org, appID, "c"); err != nil ||
		string(text) != "${_host.name}" {
		t.Errorf("content %q %v", text, err)
	}

	if text, err := orchestrate.FileContent(w.DB.Local(), w.Org, appID, "b"); err != nil || len(text) != 0 {
		t.Errorf("a file without content: %q %v", text, err)
	}

	w.Refused(model.Conflict, "handler 1", func(tx *state.Tx) error {
		return orchestrate.DeleteFile(tx, w.Org, appID, "c")
	})
	w.Refused(model.Conflict, "already", func(tx *state.Tx) error {
		_, err := orchestrate.CreateFile(tx, w.Org, appID, model.File{Name: "b", Path: "/z"})
		return err
	})

	w.Refused(model.Invalid, "absolute", func(tx *state.Tx) error {
		_, err := orchestrate.CreateFile(tx, w.Org, appID, model.File{Name: "z", Path: "z"})
		return err
	})

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.CreateFile(tx, w.Org, appID, model.File{Name: "z", Path: "/z"})
		return err
	})

	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteFile(tx, w.Org, appID, "z") })
	var clone string
	w.Do(func(tx *state.Tx) error {
		a, err := orchestrate.CloneApplication(tx, w.Org, appID, "copy")
		clone = a.ID
		return err
	})

	if text, _ := orchestrate.FileContent(w.DB.Local(), w.Org, clone, "c"); string(text) != "${_host.name}" {
		t.Errorf("the clone has %q", text)
	}

	w.Do(func(tx *state.Tx) error { return orchestrate.LockApplication(tx, w.Org, appID, true) })
	w.Refused(model.Conflict, "locked", func(tx *state.Tx) error {
		return orchestrate.PutFileContent(tx, w.Org, appID, "b", []byte("x"))
	})
	w.Do(func(tx *state.Tx) error { return orchestrate.LockApplication(tx, w.Org, appID, false) })
	w.Host("h1", "full")
	w.Refused(model.Conflict, "installed on 1 host", func(tx *state.Tx) error {
		return orchestrate.DeleteApplication(tx, w.Org, appID)
	})
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteApplication(tx, w.Org, clone) })
}

func TestClonesAndMoves(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h := w.Host("h1", "web")
	w.Set(w.Context(h, "web"), model.Setting{Key: "port", Value: coretest.Value("7")})
	w.Finish(h)
	var other string
	w.Do(func(tx *state.Tx) error {
		c, err := orchestrate.CloneHost(tx, w.Org, h)
		if err != nil {
			return err
		}

		if c.Name != "h1-clone" || document.HostState(tx, c.ID) != model.HostDefined {
			t.Errorf("clone %+v", c)
		}

		e, err := orchestrate.CloneEnvironment(tx, w.Org, w.Env, "Second")
		if err != nil {
			return err
		}

		other = e.ID
		if hosts := lookup.Hosts(tx, w.Org, e.ID); len(hosts) != 2 || hosts[0].Name != "h1" || hosts[1].Name != "h1-clone" {
			t.Errorf("hosts %s", model.ToJSON(hosts))
		}

		twin, err := lookup.HostByName(tx, w.Org, other, "h1")
		if err != nil {
			return err
		}

		o, err := resolve.Origin(tx, w.Org, twin.ID, "web", "port")
		if string(o.Value) != "7" {
			t.Errorf("setting %s", o.Value)
		}

		return err
	})

	w.Refused(model.Conflict, "already", func(tx *state.Tx) error {
		_, err := orchestrate.UpdateHost(tx, w.Org, h, []byte(`{"environment":"Second"}`))
		return err
	})

	w.Do(func(tx *state.Tx) error {
		row, err := orchestrate.UpdateHost(tx, w.Org, h, []byte(`{"environment":"Second","name":"moved"}`))
		if row.EnvID() != other || row.Version != 2 {
			t.Errorf("moved %+v", row)
		}

		return err
	})

	w.Refused(model.Invalid, `environment "Third" does not exist`, func(tx *state.Tx) error {
		_, err := orchestrate.UpdateHost(tx, w.Org, h, []byte(`{"environment":"Third"}`))
		return err
	})

	w.Refused(model.Invalid, `platform "P" does not exist`, func(tx *state.Tx) error {
		p := "P"
		_, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "x", Platform: &p})
		return err
	})
}

func TestObjectsOfOtherOrganizationsAreNotFound(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.WebApp)
	h := w.Host("h1", "web")
	var other string
	w.Do(func(tx *state.Tx) error {
		o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "Other"}, "", true)
		other = o.ID
		return err
	})

	for name, fn := range map[string]func(tx *state.Tx) error{
		"host": func(tx *state.Tx) error {
			_, err := lookup.ByID[model.HostRow](tx, other, h)
			return err
		},
		"host name": func(tx *state.Tx) error {
			_, err := lookup.HostByName(tx, other, w.Env, "h1")
			return err
		},
		"environment": func(tx *state.Tx) error { return orchestrate.DeleteEnvironment(tx, other, w.Env) },
		"application": func(tx *state.Tx) error { return orchestrate.DeleteApplication(tx, other, appID) },
		"file": func(tx *state.Tx) error {
			_, err := orchestrate.FileContent(tx, other, appID, "conf")
			return err
		},
		"changes": func(tx *state.Tx) error {
			_, err := delivery.Changes(tx, other, h, delivery.ChangeFilter{Processed: true}, resolve.SeeAll)
			return err
		},
		"compliance": func(tx *state.Tx) error { return agents.DeleteAllDrift(tx, other, h) },
		"instance":   func(tx *state.Tx) error { return delivery.DeleteMachine(tx, other, h) },
		"resolve": func(tx *state.Tx) error {
			_, err := resolve.ForApplication(tx, other, h, appID)
			return err
		},
		"install": func(tx *state.Tx) error {
			_, err := orchestrate.InstallApplication(tx, other, h, model.ApplicationContext{Application: "web"})
			return err
		},
		"setting": func(tx *state.Tx) error {
			_, err := orchestrate.CreateSetting(tx, model.Owner{Level: model.LevelHost, OrgID: other, ID: h},
				model.Setting{Key: "k"}, delivery.Trigger{})
			return err
		},
		"group": func(tx *state.Tx) error {
			_, err := account.UpdateGroup(tx, model.Owner{Level: model.LevelOrganization, OrgID: other, ID: w.Org},
				"admin", []byte(`{"users":[]}`), true)
			return err
		},
		"adopt": func(tx *state.Tx) error {
			_, err := orchestrate.AdoptHost(tx, other, w.Env, "h1")
			return err
		},
	} {
		t.Run(name, func(t *testing.T) { w.Refused(model.NotFound, "not found", fn) })
	}

	if hosts := lookup.Hosts(w.DB.Local(), other, w.Env); len(hosts) != 0 {
		t.Errorf("hosts of another organization: %v", hosts)
	}
}

func TestCloneIsIndependent(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.WebApp)
	w.Content(appID, "conf", "first")
	h := w.Host("h1", "web")
	w.Set(w.Context(h, "web"), model.Setting{
		Key:    "port",
		Value:  coretest.Value("7"),
		Schema: coretest.Value(`{"secret":true}`),
	})

	w.Finish(h)
	var hostClone, appClone string
	w.Do(func(tx *state.Tx) error {
		a, err := orchestrate.CloneApplication(tx, w.Org, appID, "copy")
		if err != nil {
			return err
		}

		c, err := orchestrate.CloneHost(tx, w.Org, h)
		if err != nil {
			return err
		}

		second, err := orchestrate.CloneHost(tx, w.Org, h)
		if err == nil && second.Name != "h1-clone-2" {
			t.Errorf("the second clone is named %q", second.Name)
		}

		appClone = a.ID
		hostClone = c.ID
		return err
	})

	w.Content(appClone, "conf", "second")
	w.Set(w.Context(hostClone, "web"), model.Setting{Key: "port", Value: coretest.Value("9")})
	if text, err := orchestrate.FileContent(w.DB.Local(), w.Org, appID, "conf"); err != nil || string(text) != "first" {
		t.Errorf("the original has the content %q %v", text, err)
	}

	if o, err := resolve.Origin(w.DB.Local(), w.Org, h, "web", "port"); err != nil || string(o.Value) != "7" {
		t.Errorf("the original has port %s %v", o.Value, err)
	}

	mine, err1 := document.Files(w.DB.Local(), w.Org, appID)
	theirs, err2 := document.Files(w.DB.Local(), w.Org, appClone)
	if err1 != nil || err2 != nil || mine[0].UUID == theirs[0].UUID {
		t.Errorf("a file and its copy have one id: %v %v", err1, err2)
	}

	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteHost(tx, w.Org, hostClone) })
	if got := document.HostState(w.DB.Local(), h); got != model.HostReady {
		t.Errorf("the original is %s", got)
	}
}
