package orchestrate_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/account"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestOrganizationKeepsAnAdministrator(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.Do(func(tx *state.Tx) error {
		_, err := account.CreateUser(tx, model.User{Username: "ann"}, "hash")
		return err
	})

	update := func(patch string) func(tx *state.Tx) error {
		return func(tx *state.Tx) error {
			_, err := account.UpdateGroup(tx, model.Owner{Level: model.LevelOrganization, OrgID: w.Org, ID: w.Org},
				"admin", []byte(patch), true)
			return err
		}
	}

	w.Do(update(`{"name":"admin","users":[{"username":"ann"}]}`))
	w.Refused(model.Conflict, "nobody could manage it", update(`{"users":[]}`))
	w.Refused(model.Invalid, "the groups are fixed", update(`{"name":"root","users":[{"username":"ann"}]}`))
	w.Refused(model.Invalid, "has no username", update(`{"users":[{}]}`))
	w.Refused(model.Conflict, "nobody could manage it", update(`{"users":[{"username":"bob"}]}`))
}

func TestCreatorBecomesAdmin(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.Do(func(tx *state.Tx) error {
		u, err := account.CreateUser(tx, model.User{Username: "bob"}, "x")
		if err != nil {
			return err
		}

		o, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "Bobs"}, u.ID, false)
		if err != nil {
			return err
		}

		want := []account.Membership{{Owner: lookup.OwnerOf(o), Group: "admin"}}
		if got := account.Memberships(tx, u.ID); !slices.Equal(got, want) {
			t.Errorf("memberships %+v", got)
		}

		if doc := document.Organization(tx, o, lookup.Show{}); len(doc.Environments) != 0 ||
			len(doc.Groups) != len(model.GroupNames()) || doc.Access.SecretKey == "" {
			t.Errorf("document %+v", doc)
		}

		return nil
	})
}

func TestOrganizations(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.Refused(model.Conflict, "already", func(tx *state.Tx) error {
		_, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "Demo"}, "", false)
		return err
	})

	w.Refused(model.Conflict, "already", func(tx *state.Tx) error {
		_, err := orchestrate.CreateEnvironment(tx, w.Org, model.Environment{Name: "Default"})
		return err
	})

	before, err := lookup.OrganizationByName(w.DB.Local(), "Demo")
	if err != nil {
		t.Fatal(err)
	}

	w.Do(func(tx *state.Tx) error {
		access, err := orchestrate.ResetAccess(tx, w.Org)
		if access.AccessKey != before.AccessKey || access.SecretKey == before.SecretKey {
			t.Errorf("access %+v", access)
		}

		return err
	})

	o, ok := state.Find[model.OrganizationRow](w.DB.Local(), model.OrganizationOfAccess(before.AccessKey))
	if !ok || o.ID != w.Org {
		t.Error("the access key no longer identifies the organization")
	}

	h := w.Host("h1")
	w.Refused(model.Conflict, "1 host", func(tx *state.Tx) error {
		return orchestrate.DeleteEnvironment(tx, w.Org, w.Env)
	})
	w.Refused(model.Conflict, "with a machine", func(tx *state.Tx) error { return checkNoMachines(tx, w.Org) })
	w.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, h) })
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteOrganization(tx, w.Org) })
	if n := len(lookup.Organizations(w.DB.Local())); n != 0 {
		t.Errorf("%d organizations", n)
	}
}

// Links of a cloned environment, host, platform and distribution to the original lead into the clone; other links stay.
func TestLinksOfAClonePointIntoTheClone(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"name": "web"}`)
	at := "organizations/Demo/environments/Default/"
	link := func(key, to string) model.Setting {
		return model.Setting{Key: key, Link: to, Value: coretest.Value("1")}
	}
	w.Set(w.Owner(model.LevelEnvironment, w.Env), link("db", at+"hosts/h/settings/password"))
	w.Set(w.Owner(model.LevelEnvironment, w.Env), link("out", "organizations/Demo/settings/x"))
	var host string
	w.Do(func(tx *state.Tx) error {
		platform := "Demo Platform"
		h, err := orchestrate.CreateHost(tx, w.Org, w.Env, model.Host{
			Name:         "h",
			Applications: []string{"web"},
			Platform:     &platform,
			Settings:     []model.Setting{link("up", at+"settings/db"), link("own", at+"hosts/h/settings/up")},
		})
		if err != nil {
			return err
		}

		host = h.ID
		return nil
	})

	w.Set(w.Context(host, "web"), link("ctx", at+"hosts/h/applications/web/settings/other"))
	w.Do(func(tx *state.Tx) error {
		_, err := orchestrate.CreatePlatform(tx, w.Org, model.Platform{
			Name:     "p",
			Driver:   model.Driver{ClassName: "x.FreeDriver"},
			Settings: []model.Setting{link("zone", "organizations/Demo/platforms/p/settings/region")},
		})

		return err
	})

	links := func(clone func(tx *state.Tx) error) map[string]string {
		t.Helper()
		out := map[string]string{}
		w.Do(func(tx *state.Tx) error {
			err := clone(tx)
			for _, l := range orchestrate.AddedLinks(tx) {
				out[l.New.Name] = l.New.Link
			}

			return err
		})

		return out
	}

	got := links(func(tx *state.Tx) error {
		_, err := orchestrate.CloneEnvironment(tx, w.Org, w.Env, "Staging")
		return err
	})

	to := "organizations/Demo/environments/Staging/"
	if want := map[string]string{
		"db":  to + "hosts/h/settings/password",
		"out": "organizations/Demo/settings/x",
		"up":  to + "settings/db",
		"own": to + "hosts/h/settings/up",
		"ctx": to + "hosts/h/applications/web/settings/other",
	}; !maps.Equal(got, want) {
		t.Errorf("environment: %v, want %v", got, want)
	}

	got = links(func(tx *state.Tx) error {
		_, err := orchestrate.CloneHost(tx, w.Org, host)
		return err
	})

	if want := map[string]string{
		"up":  at + "settings/db",
		"own": at + "hosts/h-clone/settings/up",
		"ctx": at + "hosts/h-clone/applications/web/settings/other",
	}; !maps.Equal(got, want) {
		t.Errorf("host: %v, want %v", got, want)
	}

	got = links(func(tx *state.Tx) error {
		p, err := lookup.ByName[model.PlatformRow](tx, w.Org, "p")
		if err != nil {
			return err
		}

		_, err = orchestrate.ClonePlatform(tx, w.Org, p.ID, "p2")
		return err
	})

	if got["zone"] != "organizations/Demo/platforms/p2/settings/region" {
		t.Errorf("platform: %v", got)
	}
}
