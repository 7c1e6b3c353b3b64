package delivery_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

const databaseApp = `{"format": 2, "name": "db", "parameters": [{"key": "password", "generate": 32}],
	"files": [{"name": "conf", "path": "/etc/db", "content": "${password}"}]}`

// password returns the password that a host has generated for the application db, or "".
func password(w *coretest.World, hostID string) string { return settingText(w, hostID, "db:password") }

func settingText(w *coretest.World, ownerID, key string) string {
	row, ok := state.Get[model.SettingRow](w.DB.Local(), model.SettingKey(ownerID, key))
	if !ok {
		return ""
	}

	return strings.Trim(string(row.Value), `"`)
}

func TestGeneratedSecretsDifferSurviveReinstallingAndAreInNoPlan(t *testing.T) {
	s := newRoleSite(t, 2)
	s.App(databaseApp)
	a := s.IDs["h00"]
	b := s.IDs["h01"]
	s.ExpectJSON(s.DryRun(s.Install(a, "db")), "+"+model.MaskText)
	preview, err := plan.PreviewApplication(s.DB.Local(), s.HostRow(a), "db", nil, resolve.SeeAll)
	s.Must(err)
	s.ExpectJSON(preview, `"content":`+lookup.Mask)
	if password(s.World, a) != "" {
		t.Error("a dry run stored a secret")
	}

	s.Do(s.Install(a, "db"))
	s.Do(s.Install(b, "db"))
	first := password(s.World, a)
	if !regexp.MustCompile(`^[A-Za-z0-9]{32}$`).MatchString(first) || first == password(s.World, b) {
		t.Errorf("the secrets are %q and %q", first, password(s.World, b))
	}

	s.Settle()
	s.Do(func(tx *state.Tx) error {
		return orchestrate.UninstallApplication(tx, s.Org, a, "db", delivery.Trigger{Handlers: true})
	})
	s.Settle()
	shown := []any{
		s.DryRun(s.Install(a, "db")),
		lookup.Settings(s.DB.Local(), s.Owner(model.LevelHost, a), lookup.Show{Obfuscate: true}),
	}

	s.Do(s.Install(a, "db"))
	if strings.Contains(string(model.ToJSON(append(shown, s.Open(a)))), first) {
		t.Error("a plan, a change or a masked setting has the secret")
	}

	s.Settle()
	s.ExpectFiles("h00", first, first)

	var clone *model.HostRow
	s.Do(func(tx *state.Tx) (err error) {
		clone, err = orchestrate.CloneHost(tx, s.Org, a)
		return err
	})

	if got := password(s.World, clone.ID); got == "" || got == first {
		t.Errorf("the clone has the secret %q", got)
	}
}

func TestSharedSecretIsUsedUntilItIsDeleted(t *testing.T) {
	s := newRoleSite(t, 1)
	s.App(databaseApp)
	env := s.Owner(model.LevelEnvironment, s.Env)
	host := s.IDs["h00"]
	s.Set(env, model.Setting{Key: "password", Generate: 12})
	s.Do(s.Install(host, "db"))
	s.Settle()
	if password(s.World, host) != "" || len(settingText(s.World, s.Env, "password")) != 12 {
		t.Fatal("the host has a secret of its own, or the environment has none")
	}

	shared := settingText(s.World, s.Env, "password")
	s.Do(func(tx *state.Tx) error {
		return orchestrate.DeleteSetting(tx, env, "password", delivery.Trigger{Handlers: true})
	})
	s.Settle()
	s.ExpectFiles("h00", shared, password(s.World, host))
	s.ExpectSync("h00", model.InSync)
}

func TestNewParameterIsGeneratedForEachHostAndReachesNoOtherApplication(t *testing.T) {
	for name, deferred := range map[string]bool{"directly": false, "later": true} {
		t.Run(name, func(t *testing.T) {
			s := newRoleSite(t, 2)
			id := s.App(`{"format": 2, "name": "db", "packages": [{"name": "db"}]}`)
			s.Content(s.shop, "conf", "shop ${password!}")
			s.Do(s.create("all", "name:h0*", "db shop"))
			s.Settle()
			s.Do(s.checked(func(tx *state.Tx) error {
				if deferred {
					delivery.DeferChanges(tx)
				}

				return coretest.Err(orchestrate.WriteApplication(tx, s.Org, id,
					[]byte(databaseApp), delivery.Trigger{Handlers: true}))
			}))

			s.Settle()
			for _, host := range s.Names {
				own := password(s.World, s.IDs[host])
				s.ExpectFiles(host, "shop", own)
				s.ExpectSync(host, model.InSync)
			}
		})
	}
}

func TestGenerateIsRefusedWhereItCannotWork(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	for doc, says := range map[string]string{
		`"parameters": [{"name": "p", "key": "p", "generate": 32}]`:                                `ComodIT's format doesn't support this`,
		`"format": 2, "parameters": [{"key": "p", "generate": 3}]`:                                 "specify a length from 8",
		`"format": 2, "parameters": [{"key": "p", "generate": 32, "value": "x"}]`:                  "keep one",
		`"format": 2, "parameters": [{"key": "p", "generate": 32, "schema": {"type": "integer"}}]`: "the schema refuses",
	} {
		app, err := model.Decode[model.Application]([]byte(`{"name": "a", ` + doc + `}`))
		w.Must(err)
		w.Refused(model.Invalid, says, func(tx *state.Tx) error {
			return coretest.Err(orchestrate.CreateApplication(tx, w.Org, app))
		})
	}
}
