package orchestrate_test

import (
	"fmt"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// TestIDsOfOtherOrganizationsAreNotFound calls each operation with the id of another organization and ids of ours.
func TestIDsOfOtherOrganizationsAreNotFound(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.FullApp)
	h := w.Host("h1", "full")
	w.Set(w.Owner(model.LevelHost, h), model.Setting{Key: "k", Value: coretest.Value("1")})
	w.Draft(h, 1)
	w.Finish(h, 0)
	o := w.OtherOrganization()
	for name, fn := range map[string]func(tx *state.Tx) error{
		"environment update": func(tx *state.Tx) error {
			_, err := orchestrate.UpdateEnvironment(tx, o, w.Env, []byte(`{"name":"x"}`))
			return err
		},
		"environment clone": func(tx *state.Tx) error {
			_, err := orchestrate.CloneEnvironment(tx, o, w.Env, "x")
			return err
		},
		"environment delete": func(tx *state.Tx) error { return orchestrate.DeleteEnvironment(tx, o, w.Env) },
		"host create": func(tx *state.Tx) error {
			_, err := orchestrate.CreateHost(tx, o, w.Env, model.Host{Name: "x"})
			return err
		},
		"host update": func(tx *state.Tx) error {
			_, err := orchestrate.UpdateHost(tx, o, h, []byte(`{"name":"x"}`))
			return err
		},
		"host clone": func(tx *state.Tx) error {
			_, err := orchestrate.CloneHost(tx, o, h)
			return err
		},
		"host delete": func(tx *state.Tx) error { return orchestrate.DeleteHost(tx, o, h) },
		"adopt": func(tx *state.Tx) error {
			_, err := orchestrate.AdoptHost(tx, o, w.Env, "new")
			return err
		},
		"instance": func(tx *state.Tx) error {
			_, err := document.Machine(tx, o, h)
			return err
		},
		"lock":   func(tx *state.Tx) error { return instances.LockMachine(tx, o, h, true) },
		"forget": func(tx *state.Tx) error { return delivery.DeleteMachine(tx, o, h) },
		"application update": func(tx *state.Tx) error {
			_, err := orchestrate.UpdateApplication(tx, o, appID, []byte(`{"name":"x"}`), delivery.Trigger{Force: true})
			return err
		},
		"application clone": func(tx *state.Tx) error {
			_, err := orchestrate.CloneApplication(tx, o, appID, "x")
			return err
		},
		"application lock":   func(tx *state.Tx) error { return orchestrate.LockApplication(tx, o, appID, true) },
		"application delete": func(tx *state.Tx) error { return orchestrate.DeleteApplication(tx, o, appID) },
		"picture": func(tx *state.Tx) error {
			_, err := orchestrate.Thumb(tx, o, appID)
			return err
		},
		"picture put": func(tx *state.Tx) error { return orchestrate.PutThumb(tx, o, appID, []byte("x")) },
		"files": func(tx *state.Tx) error {
			_, err := document.Files(tx, o, appID)
			return err
		},
		"file": func(tx *state.Tx) error {
			_, err := document.File(tx, o, appID, "a")
			return err
		},
		"file create": func(tx *state.Tx) error {
			_, err := orchestrate.CreateFile(tx, o, appID, model.File{Name: "x", Path: "/x"})
			return err
		},
		"file update": func(tx *state.Tx) error {
			_, err := orchestrate.UpdateFile(tx, o, appID, "a", []byte(`{}`))
			return err
		},
		"file delete": func(tx *state.Tx) error { return orchestrate.DeleteFile(tx, o, appID, "b") },
		"content": func(tx *state.Tx) error {
			_, err := orchestrate.FileContent(tx, o, appID, "a")
			return err
		},
		"content put": func(tx *state.Tx) error { return orchestrate.PutFileContent(tx, o, appID, "a", []byte("x")) },
		"parameters": func(tx *state.Tx) error {
			_, err := document.Parameters(tx, o, appID, lookup.Show{})
			return err
		},
		"install": func(tx *state.Tx) error {
			_, err := orchestrate.InstallApplication(tx, o, h, model.ApplicationContext{Application: "full"})
			return err
		},
		"context": func(tx *state.Tx) error {
			_, _, err := lookup.InstallationByName(tx, o, h, "full")
			return err
		},
		"context edit": func(tx *state.Tx) error {
			_, err := orchestrate.UpdateContext(tx, o, h, "full", []byte(`{}`), delivery.Trigger{Force: true})
			return err
		},
		"uninstall": func(tx *state.Tx) error {
			return orchestrate.UninstallApplication(tx, o, h, "full", delivery.Trigger{})
		},
		"render": func(tx *state.Tx) error {
			_, err := plan.RenderHostFile(tx, o, h, "full", "a", resolve.SeeAll)
			return err
		},
		"origin": func(tx *state.Tx) error {
			_, err := resolve.Origin(tx, o, h, "full", "k")
			return err
		},
		"changes": func(tx *state.Tx) error {
			_, err := delivery.Changes(tx, o, h, delivery.ChangeFilter{Processed: true}, resolve.SeeAll)
			return err
		},
		"change": func(tx *state.Tx) error {
			_, err := delivery.GetChange(tx, o, h, 0, resolve.SeeAll)
			return err
		},
		"change delete":  func(tx *state.Tx) error { return delivery.DeleteChange(tx, o, h, 0) },
		"changes delete": func(tx *state.Tx) error { return delivery.DeleteChanges(tx, o, h, false) },
		"retry": func(tx *state.Tx) error {
			_, err := delivery.RetryChange(tx, o, h, 1, false)
			return err
		},
		"rebuild": func(tx *state.Tx) error {
			_, err := orchestrate.Reapply(tx, o, h)
			return err
		},
		"file now": func(tx *state.Tx) error {
			_, err := orchestrate.ApplyFile(tx, o, h, "full", "a")
			return err
		},
		"service now": func(tx *state.Tx) error {
			_, err := orchestrate.RunServiceAction(tx, o, h, "full", "on", "restart")
			return err
		},
		"package now": func(tx *state.Tx) error {
			_, err := orchestrate.RunPackageAction(tx, o, h, "full", "p", "install", "")
			return err
		},
		"handler": func(tx *state.Tx) error {
			_, err := orchestrate.RunHandler(tx, o, h, "full", "first")
			return err
		},
		"compliance": func(tx *state.Tx) error {
			_, err := agents.ListDrift(tx, o, h, resolve.SeeAll)
			return err
		},
	} {
		t.Run(name, func(t *testing.T) { w.Refused(model.NotFound, "", fn) })
	}
}

// The same at each level that has settings and groups.
func TestOwnersOfOtherOrganizationsAreNotFound(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.FullApp)
	h := w.Host("h1", "full")
	other := w.OtherOrganization()
	for _, mine := range []model.Owner{
		w.Owner(model.LevelOrganization, w.Org), w.Owner(model.LevelEnvironment, w.Env),
		w.Owner(model.LevelHost, h), w.Context(h, "full"),
	} {
		w.Set(mine, model.Setting{Key: "k", Value: coretest.Value(`"mine"`)})
		o := mine
		o.OrgID = other
		t.Run(string(mine.Level), func(t *testing.T) {
			if got := lookup.Settings(w.DB.Local(), o, lookup.Show{}); len(got) != 0 {
				t.Errorf("settings %+v", got)
			}

			for name, fn := range map[string]func(tx *state.Tx) error{
				"show": func(tx *state.Tx) error {
					_, err := lookup.GetSetting(tx, o, "k", lookup.Show{})
					return err
				},
				"create": func(tx *state.Tx) error {
					_, err := orchestrate.CreateSetting(tx, o, model.Setting{Key: "x"}, delivery.Trigger{})
					return err
				},
				"update": func(tx *state.Tx) error {
					_, err := orchestrate.UpdateSetting(tx, o, "k", []byte(`{"value":2}`), delivery.Trigger{})
					return err
				},
				"delete": func(tx *state.Tx) error { return orchestrate.DeleteSetting(tx, o, "k", delivery.Trigger{}) },
				"bulk":   func(tx *state.Tx) error { return orchestrate.BulkSettings(tx, o, nil, false, delivery.Trigger{}) },
				"impact": func(tx *state.Tx) error {
					_, err := plan.Impact(tx, o, "k", coretest.All)
					return err
				},
				"group": func(tx *state.Tx) error {
					_, err := account.UpdateGroup(tx, o, "admin", []byte(`{"users":[]}`), true)
					return err
				},
			} {
				t.Run(name, func(t *testing.T) { w.Refused(model.NotFound, "", fn) })
			}
		})
	}
}

// A token creates hosts only in its own environment, and an agent reports only for its own host.
func TestAgentsOfTwoOrganizations(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	h := w.Enroll("a1", "h1")
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.InstallApplication(tx, w.Org, h, model.ApplicationContext{Application: "web"})
		return err
	})

	w.Order(h, "O1")
	other := w.OtherOrganization()
	w.Do(func(tx *state.Tx) error {
		e, err := lookup.ByName[model.EnvironmentRow](tx, other, "Default")
		if err != nil {
			return err
		}

		if _, err := enrollment.CreateEnrollToken(tx, e.ID, "theirs", coretest.KeyOf("theirs"), 0,
			tx.Now().AddDate(1, 0, 0), "eve"); err != nil {
			return err
		}

		a, err := enrollment.Enroll(tx, coretest.Enrollment("theirs", "a2", "h1"))
		if err == nil && (a.OrgID != other || a.EnvID != e.ID || a.HostID == h) {
			err = fmt.Errorf("their agent is %+v", a)
		}

		return err
	})

	w.WritesNothing("a reply to another organization's order", func() {
		w.Reply("a2", "O1", agents.StepOutcome{OK: true})
	})
	w.Alert("a2", 1, w.DB.Now(), false, `{"mode":"1"}`)
	if list, err := agents.ListDrift(w.DB.Local(), w.Org, h, resolve.SeeAll); err != nil || len(list) != 0 {
		t.Errorf("an agent reported drift of another organization's host: %+v %v", list, err)
	}

	mine, err1 := agents.KeysOf(w.DB.Local(), w.Org)
	theirs, err2 := agents.KeysOf(w.DB.Local(), other)
	if err1 != nil || err2 != nil || mine.Signing.Equal(theirs.Signing) {
		t.Errorf("two organizations sign with one key: %v %v", err1, err2)
	}
}
