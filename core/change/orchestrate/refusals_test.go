package orchestrate_test

import (
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/api/spec"
	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/workflow"
	"github.com/muster-hq/muster/core/comodit"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Invalid input is refused with a code and a message that says what to change, and changes nothing.
func TestRefusals(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.FullApp)
	webID := w.App(coretest.WebApp)
	h := w.Host("h1", "full")
	w.Do(func(tx *state.Tx) error {
		if _, err := orchestrate.CreateEnvironment(tx, w.Org, model.Environment{Name: "Second"}); err != nil {
			return err
		}

		_, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{Name: "h2"})
		return err
	})

	w.OtherOrganization()
	org := w.Owner(model.LevelOrganization, w.Org)
	w.Set(org, model.Setting{Key: "there", Value: coretest.Value("1")})
	update := func(patch string) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			_, err := orchestrate.UpdateApplication(tx, w.Org, appID, []byte(patch), delivery.Trigger{})
			return err
		}
	}

	file := func(patch string) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			_, err := orchestrate.UpdateFile(tx, w.Org, appID, "a", []byte(patch))
			return err
		}
	}

	setting := func(s model.Setting) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			_, err := orchestrate.CreateSetting(tx, org, s, delivery.Trigger{})
			return err
		}
	}

	host := func(doc model.Host) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			_, err := orchestrate.CreateHost(tx, w.Org, w.Env, doc)
			return err
		}
	}

	for name, c := range map[string]struct {
		code model.Code
		text string
		fn   func(tx *state.Tx) error
	}{
		"organization twice": {model.Conflict, "choose another", func(tx *state.Tx) error {
			_, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "Demo"}, "", true)
			return err
		}},
		"organization without a name": {model.Invalid, "name is missing", func(tx *state.Tx) error {
			_, err := orchestrate.CreateOrganization(tx, model.Organization{}, "", true)
			return err
		}},
		"organization with a bad setting": {model.Invalid, "key is missing", func(tx *state.Tx) error {
			_, err := orchestrate.CreateOrganization(tx,
				model.Organization{Name: "New", Settings: []model.Setting{{}}}, "", true)
			return err
		}},
		"organization renamed to another's name": {model.Conflict, "choose another", func(tx *state.Tx) error {
			_, err := orchestrate.UpdateOrganization(tx, w.Org, []byte(`{"name":"Other"}`))
			return err
		}},
		"organization with machines": {model.Conflict, "1 host with a machine", func(tx *state.Tx) error {
			return checkNoMachines(tx, w.Org)
		}},
		"environment twice": {model.Conflict, "choose another", func(tx *state.Tx) error {
			_, err := orchestrate.CreateEnvironment(tx, w.Org, model.Environment{Name: "Second"})
			return err
		}},
		"environment cloned to a taken name": {model.Conflict, "choose another", func(tx *state.Tx) error {
			_, err := orchestrate.CloneEnvironment(tx, w.Org, w.Env, "Second")
			return err
		}},
		"environment with hosts": {model.Conflict, "host", func(tx *state.Tx) error {
			return orchestrate.DeleteEnvironment(tx, w.Org, w.Env)
		}},
		"host twice": {model.Conflict, `"h2" is taken already`, host(model.Host{Name: "h2"})},
		"host with an unknown app": {
			model.Invalid,
			`"nope" does not exist`,
			host(model.Host{Name: "n", Applications: []string{"nope"}}),
		},
		"host with an app twice": {
			model.Conflict,
			"already",
			host(model.Host{Name: "n", Applications: []string{"web", "web"}}),
		},
		"host with a setting twice": {
			model.Invalid,
			"twice",
			host(model.Host{Name: "n", Settings: []model.Setting{{Key: "a"}, {Key: "a"}}}),
		},
		"host with a bad link": {
			model.Invalid,
			"not the path of a setting",
			host(model.Host{Name: "n", Settings: []model.Setting{{Key: "a", Link: "x"}}}),
		},
		"host renamed to a taken name": {model.Conflict, `"h2" is taken already`, func(tx *state.Tx) error {
			_, err := orchestrate.UpdateHost(tx, w.Org, h, []byte(`{"name":"h2"}`))
			return err
		}},
		"host renamed to nothing": {model.Invalid, "name is missing", func(tx *state.Tx) error {
			_, err := orchestrate.UpdateHost(tx, w.Org, h, []byte(`{"name":""}`))
			return err
		}},
		"host with a patch of no JSON": {model.Invalid, "not JSON", func(tx *state.Tx) error {
			_, err := orchestrate.UpdateHost(tx, w.Org, h, []byte(`{name:1}`))
			return err
		}},

		"application twice": {model.Conflict, "choose another", func(tx *state.Tx) error {
			_, err := orchestrate.CreateApplication(tx, w.Org, model.Application{Name: "web"})
			return err
		}},
		"application cloned to a taken name": {model.Conflict, "choose another", func(tx *state.Tx) error {
			_, err := orchestrate.CloneApplication(tx, w.Org, appID, "web")
			return err
		}},
		"application renamed to a taken name": {model.Conflict, "choose another", update(`{"name":"web"}`)},
		"application in use": {model.Conflict, "installed on 1 host", func(tx *state.Tx) error {
			return orchestrate.DeleteApplication(tx, w.Org, appID)
		}},
		"handler for an absent file": {
			model.Invalid,
			`names the file "gone"`,
			update(`{"handlers":[{"on":["k"],"do":[{"action":"update","resource":"file://gone"}]}]}`),
		},
		"handler for a service that is taken": {
			model.Invalid, `names the service "on"`, update(`{"services":[{"name":"off"}]}`),
		},
		"handler that executes a service": {
			model.Invalid,
			"execute goes with a file",
			update(`{"handlers":[{"on":["k"],"do":[{"action":"execute","resource":"service://on"}]}]}`),
		},
		"package that is an option": {
			model.Invalid,
			"cannot be used on a machine",
			update(`{"packages":[{"name":"--purge"}]}`),
		},
		"file that a handler names": {model.Conflict, "change the handler first", func(tx *state.Tx) error {
			return orchestrate.DeleteFile(tx, w.Org, appID, "a")
		}},
		"file renamed to a taken name":   {model.Conflict, "already", file(`{"name":"b"}`)},
		"file moved onto another's path": {model.Invalid, `path "/b" is given twice`, file(`{"path":"/b"}`)},
		"file with a mode of letters":    {model.Invalid, "octal", file(`{"mode":"rw"}`)},
		"file into a directory's path":   {model.Invalid, "which is a directory", file(`{"path":"/etc/"}`)},
		"content that is not a template": {model.Invalid, "line 1, column", func(tx *state.Tx) error {
			return orchestrate.PutFileContent(tx, w.Org, appID, "a", []byte("${"))
		}},
		"content of a file that is not": {model.NotFound, `no file "gone"`, func(tx *state.Tx) error {
			return orchestrate.PutFileContent(tx, w.Org, appID, "gone", []byte("x"))
		}},
		"parameter with a broken schema": {model.Invalid, "secret must be", func(tx *state.Tx) error {
			_, err := orchestrate.UpdateParameter(tx, w.Org, webID, "Port", []byte(`{"schema":{"secret":1}}`))
			return err
		}},
		"parameter renamed to a taken name": {model.Conflict, "already", func(tx *state.Tx) error {
			_, err := orchestrate.UpdateParameter(tx, w.Org, webID, "Port", []byte(`{"name":"Pass"}`))
			return err
		}},
		"parameter with another's key": {model.Invalid, "given twice", func(tx *state.Tx) error {
			_, err := orchestrate.UpdateParameter(tx, w.Org, webID, "Port", []byte(`{"key":"pass"}`))
			return err
		}},
		"package that the application has not": {model.NotFound, `no package "z"`, func(tx *state.Tx) error {
			_, err := orchestrate.RunPackageAction(tx, w.Org, h, "full", "z", "install", "")
			return err
		}},
		"package verb": {model.Invalid, "use install or update", func(tx *state.Tx) error {
			_, err := orchestrate.RunPackageAction(tx, w.Org, h, "full", "p", "erase", "")
			return err
		}},
		"handler that the application has not": {model.NotFound, `no handler "z"`, func(tx *state.Tx) error {
			_, err := orchestrate.RunHandler(tx, w.Org, h, "full", "z")
			return err
		}},
		"action of an application not there": {model.NotFound, "not installed", func(tx *state.Tx) error {
			_, err := orchestrate.ApplyFile(tx, w.Org, h, "web", "conf")
			return err
		}},
		"context that becomes another": {model.Invalid, "cannot change", func(tx *state.Tx) error {
			_, err := orchestrate.UpdateContext(tx, w.Org, h, "full", []byte(`{"application":"web"}`), delivery.Trigger{})
			return err
		}},

		"setting twice":               {model.Conflict, "update it instead", setting(model.Setting{Key: "there"})},
		"setting with a reserved key": {model.Invalid, "reserved", setting(model.Setting{Key: "_host"})},
		"setting with a broken schema": {
			model.Invalid,
			"an object",
			setting(model.Setting{Key: "x", Schema: coretest.Value(`7`)}),
		},
		"setting that is not": {model.NotFound, `"gone" not found`, func(tx *state.Tx) error {
			return orchestrate.DeleteSetting(tx, org, "gone", delivery.Trigger{})
		}},
		"setting whose key changes": {model.Invalid, "cannot change", func(tx *state.Tx) error {
			_, err := orchestrate.UpdateSetting(tx, org, "there", []byte(`{"key":"x"}`), delivery.Trigger{})
			return err
		}},
		"bulk with one bad setting": {model.Invalid, "not the path", func(tx *state.Tx) error {
			return orchestrate.BulkSettings(tx, org,
				[]model.Setting{
					{Key: "a", Value: coretest.Value("1")},
					{Key: "b", Link: "x"},
				}, false, delivery.Trigger{Handlers: true})
		}},
		"bulk with a key twice": {model.Invalid, "twice", func(tx *state.Tx) error {
			return orchestrate.BulkSettings(tx, org, []model.Setting{{Key: "a"}, {Key: "a"}}, true, delivery.Trigger{})
		}},
		"settings of what is not": {model.NotFound, "not found", func(tx *state.Tx) error {
			return orchestrate.BulkSettings(tx, w.Owner(model.LevelHost, "gone"), nil, false, delivery.Trigger{})
		}},
		"retry of what went well": {model.Conflict, "nothing to retry", func(tx *state.Tx) error {
			_, err := delivery.RetryChange(tx, w.Org, h, 0, false)
			return err
		}},
		"retry of what is not": {model.NotFound, "no change 99", func(tx *state.Tx) error {
			_, err := delivery.RetryChange(tx, w.Org, h, 99, false)
			return err
		}},
		"key with an odd method": {model.Invalid, "TOKEN or BASIC_AUTH", func(tx *state.Tx) error {
			_, err := account.CreateApplicationKey(tx, w.Org,
				model.ApplicationKey{Name: "k", Method: "JWT", Group: "admin"},
				model.Actor{Name: "alice"})
			return err
		}},
		"key in no group": {model.Invalid, "use one of admin, users", func(tx *state.Tx) error {
			_, err := account.CreateApplicationKey(tx, w.Org,
				model.ApplicationKey{Name: "k", Method: "TOKEN", Group: "root"},
				model.Actor{Name: "alice"})
			return err
		}},
		"key that has expired": {
			model.Invalid,
			"2001-01-01T00:00:00Z, which is in the past: specify a future time",
			func(tx *state.Tx) error {
				_, err := account.CreateApplicationKey(tx, w.Org,
					model.ApplicationKey{Name: "k", Method: "TOKEN", Group: "admin", ExpirationDate: "2001-01-01T00:00:00Z"},
					model.Actor{Name: "alice"})
				return err
			},
		},
		"job of the past": {model.Invalid, "is in the past", func(tx *state.Tx) error {
			_, err := comodit.PutJob(tx, workflow.New(w.Org, model.WithAction),
				spec.Job{Name: "j", Action: "X", Date: "2001-01-01T00:00:00Z"}, workflow.Caller{Actor: model.Actor{Name: "alice"}})
			return err
		}},
		"key with an odd time": {model.Invalid, "expirationDate", func(tx *state.Tx) error {
			_, err := account.CreateApplicationKey(tx, w.Org,
				model.ApplicationKey{
					Name:           "k",
					Method:         "TOKEN",
					Group:          "admin",
					ExpirationDate: "9999-12-31T23:59:59.999-1200",
				},
				model.Actor{Name: "alice"})

			return err
		}},
	} {
		t.Run(name, func(t *testing.T) { w.Refused(c.code, c.text, c.fn) })
	}
}

// A locked application cannot be changed, but its installations can be repaired.
func TestLockedApplication(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	appID := w.App(coretest.WebApp)
	h := w.Host("h1", "web")
	w.Do(func(tx *state.Tx) error { return orchestrate.LockApplication(tx, w.Org, appID, true) })
	for name, fn := range map[string]func(tx *state.Tx) error{
		"update": func(tx *state.Tx) error {
			_, err := orchestrate.UpdateApplication(tx, w.Org, appID, []byte(`{"description":"x"}`), delivery.Trigger{})
			return err
		},
		"delete":  func(tx *state.Tx) error { return orchestrate.DeleteApplication(tx, w.Org, appID) },
		"content": func(tx *state.Tx) error { return orchestrate.PutFileContent(tx, w.Org, appID, "conf", []byte("x")) },
		"picture": func(tx *state.Tx) error { return orchestrate.PutThumb(tx, w.Org, appID, []byte("x")) },
		"file": func(tx *state.Tx) error {
			_, err := orchestrate.UpdateFile(tx, w.Org, appID, "conf", []byte(`{"mode":"600"}`))
			return err
		},
		"file off": func(tx *state.Tx) error {
			_, err := orchestrate.CreateFile(tx, w.Org, appID, model.File{Name: "x", Path: "/x"})
			return err
		},
		"parameter": func(tx *state.Tx) error {
			_, err := orchestrate.UpdateParameter(tx, w.Org, appID, "Port", []byte(`{"value":1}`))
			return err
		},
		"parameter off": func(tx *state.Tx) error { return orchestrate.DeleteParameter(tx, w.Org, appID, "Port") },
	} {
		t.Run(name, func(t *testing.T) { w.Refused(model.Conflict, "", fn) })
	}

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.ApplyFile(tx, w.Org, h, "web", "conf")
		return err
	})

	w.Set(w.Owner(model.LevelHost, h), model.Setting{Key: "port", Value: coretest.Value("5")})
	if got := strings.Count(w.Steps(h), "apply files /etc/conf"); got != 2 {
		t.Errorf("%d writings of the file, want the live action and the handler", got)
	}

	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.CloneApplication(tx, w.Org, appID, "free")
		return err
	})

	w.Do(func(tx *state.Tx) error {
		a, err := lookup.ByName[model.ApplicationRow](tx, w.Org, "free")
		if err != nil {
			return err
		}

		_, err = orchestrate.UpdateApplication(tx, w.Org, a.ID,
			[]byte(`{"description":"the copy is not locked"}`), delivery.Trigger{})
		return err
	})
}

func TestRefusalSaysWhoLockedAnObjectAndWhen(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	h := w.Host("h1")
	app := w.App(`{"name": "web"}`)
	w.Do(func(tx *state.Tx) error {
		tx.SetActor("alice")
		if err := instances.LockMachine(tx, w.Org, h, true); err != nil {
			return err
		}

		return orchestrate.LockApplication(tx, w.Org, app, true)
	})

	i, _ := state.Get[model.MachineRow](w.DB.Local(), h)
	since := "is locked by alice since " + i.LockedAt.UTC().Format(time.DateTime)
	w.Refused(model.Conflict, "the instance "+since, func(tx *state.Tx) error {
		return delivery.DeleteMachine(tx, w.Org, h)
	})
	w.Refused(model.Conflict, `application "web" `+since, func(tx *state.Tx) error {
		_, err := orchestrate.UpdateApplication(tx, w.Org, app, []byte(`{"description": "x"}`), delivery.Trigger{})
		return err
	})
}
