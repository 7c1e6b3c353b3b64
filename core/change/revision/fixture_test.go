package revision_test

import (
	"strconv"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// fixture is a site with the hosts h00 to h02 in the environment Default, and an empty environment Prod. Its rollouts
// stand still, so that a test decides which hosts have had their turn.
type fixture struct {
	*coretest.Site
	prod string // ID of the environment
}

func newFixture(t *testing.T) *fixture {
	t.Helper()
	site := coretest.NewSite(t, 3)
	return &fixture{Site: site, prod: site.Environment("Prod")}
}

// hold commits a write as an unreleased revision, and gives the named hosts their turn. It returns the rollout's ID.
func (f *fixture) hold(write coretest.Write, ahead ...string) string {
	f.T.Helper()
	id := f.Begin(model.Waves{Batch: "1"}, write)
	for _, name := range ahead {
		f.Do(func(tx *state.Tx) error { return revision.Advance(tx, f.IDs[name], f.unreleased(id)) })
	}

	return id
}

func (f *fixture) unreleased(rolloutID string) *model.UnreleasedRow {
	f.T.Helper()
	u, ok := state.Get[model.UnreleasedRow](f.DB.Local(), model.RolloutKey(f.Org, rolloutID))
	if !ok {
		f.T.Fatalf("rollout %s has no unreleased revisions", rolloutID)
	}

	return u
}

func (f *fixture) view(host string) revision.View { return revision.ViewOf(f.DB.Local(), f.IDs[host]) }

func (f *fixture) env() model.Owner { return f.Owner(model.LevelEnvironment, f.Env) }

// setting returns a setting of the environment Default as r shows it, or the zero value.
func (f *fixture) setting(r state.Reader, key string) model.SettingRow {
	for _, row := range lookup.SettingRows(r, f.Env) {
		if row.Name == key {
			return *row
		}
	}

	return model.SettingRow{}
}

// expectValues checks a setting of the environment Default in the views of all hosts. "-" stands for no setting.
func (f *fixture) expectValues(key, want string) {
	f.T.Helper()
	var values []string
	for _, name := range f.Names {
		value, err := strconv.Unquote(string(f.setting(f.view(name), key).Value))
		if err != nil {
			value = "-"
		}

		values = append(values, value)
	}

	if got := strings.Join(values, " "); got != want {
		f.T.Errorf("the hosts see %s as %q, want %q", key, got, want)
	}
}

// put returns the write that creates or replaces a setting.
func put(owner model.Owner, setting model.Setting) coretest.Write {
	return func(tx *state.Tx) error {
		return orchestrate.BulkSettings(tx, owner, []model.Setting{setting}, true, delivery.Trigger{Handlers: true})
	}
}

// all returns a write that performs several.
func all(writes ...coretest.Write) coretest.Write {
	return func(tx *state.Tx) error {
		for _, write := range writes {
			if err := write(tx); err != nil {
				return err
			}
		}

		return nil
	}
}

func (f *fixture) createApp(name string) coretest.Write {
	return func(tx *state.Tx) error {
		return coretest.Err(orchestrate.CreateApplication(tx, f.Org, model.Application{Name: name}))
	}
}

func (f *fixture) createRole(name, selector string, apps ...string) coretest.Write {
	return func(tx *state.Tx) error {
		return coretest.Err(orchestrate.CreateRole(tx, f.Org, model.Role{Name: name, Selector: selector, Applications: apps}))
	}
}

func (f *fixture) role(r state.Reader, name string) *model.RoleRow {
	f.T.Helper()
	role, err := lookup.ByName[model.RoleRow](r, f.Org, name)
	f.Must(err)
	return role
}

func (f *fixture) updateRole(name, patch string) coretest.Write {
	return func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateRole(tx, f.Org, f.role(tx, name).ID, []byte(patch)))
	}
}

func (f *fixture) deleteRole(name string) coretest.Write {
	return func(tx *state.Tx) error { return orchestrate.DeleteRole(tx, f.Org, f.role(tx, name).ID) }
}

func (f *fixture) renameEnvironment(id, name string) coretest.Write {
	return func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateEnvironment(tx, f.Org, id, []byte(`{"name": "`+name+`"}`)))
	}
}

func (f *fixture) deleteHost(id string) {
	f.T.Helper()
	f.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, f.Org, id) })
	f.Do(func(tx *state.Tx) error { return orchestrate.DeleteHost(tx, f.Org, id) })
}

// try runs a write without committing it, and returns the transaction and its diff.
func (f *fixture) try(write coretest.Write) (*state.Tx, revision.Diff) {
	f.T.Helper()
	tx := state.DryRun(f.DB.Local(), "")
	f.Must(write(tx))
	return tx, revision.DiffOf(tx.Before(), tx, f.Org, state.WrittenSince(tx, tx.Before(), revision.IsInput))
}

// last returns the newest revision and its number.
func (f *fixture) last() (row *model.RevisionRow, number int) {
	for {
		next, err := revision.ByNumber(f.DB.Local(), f.Org, number+1)
		if err != nil {
			return row, number
		}

		row = next
		number++
	}
}

// commit releases a write immediately, and returns its revision.
func (f *fixture) commit(write coretest.Write) *model.RevisionRow {
	f.T.Helper()
	f.Do(write)
	row, _ := f.last()
	return row
}

func (f *fixture) revert(row *model.RevisionRow) coretest.Write {
	return func(tx *state.Tx) error {
		return orchestrate.RevertRevisions(tx, delivery.NewRollout(tx, f.Org), []string{row.ID}, model.Waves{})
	}
}
