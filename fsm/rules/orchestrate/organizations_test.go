package orchestrate_test

import (
	"maps"
	"slices"
	"testing"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/account"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

func TestCreatorBecomesAdmin(t *testing.T) {
	w := newWorld(t)
	w.do(func(tx *state.Tx) error {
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
		if doc := document.Organization(tx, o, lookup.Show{}); len(doc.Environments) != 0 || len(doc.Groups) != 6 || doc.Access.SecretKey == "" {
			t.Errorf("document %+v", doc)
		}
		return nil
	})
}

func TestOrganizations(t *testing.T) {
	w := newWorld(t)
	w.refused(model.Conflict, "already", func(tx *state.Tx) error {
		_, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "Demo"}, "", false)
		return err
	})
	w.refused(model.Conflict, "already", func(tx *state.Tx) error {
		_, err := orchestrate.CreateEnvironment(tx, w.org, model.Environment{Name: "Default"})
		return err
	})
	before, err := lookup.OrganizationByName(w.db.Local(), "Demo")
	if err != nil {
		t.Fatal(err)
	}
	w.do(func(tx *state.Tx) error {
		access, err := orchestrate.ResetAccess(tx, w.org)
		if access.AccessKey != before.AccessKey || access.SecretKey == before.SecretKey {
			t.Errorf("access %+v", access)
		}
		return err
	})
	if o, err := lookup.OrganizationByAccessKey(w.db.Local(), before.AccessKey); err != nil || o.ID != w.org {
		t.Errorf("by access key: %v", err)
	}
	h := w.host("h1")
	w.refused(model.Conflict, "1 host(s)", func(tx *state.Tx) error { return orchestrate.DeleteEnvironment(tx, w.org, w.env) })
	w.refused(model.Conflict, "with an instance", func(tx *state.Tx) error { return orchestrate.DeleteOrganization(tx, w.org) })
	w.do(func(tx *state.Tx) error { return orchestrate.DeleteInstance(tx, w.org, h) })
	w.do(func(tx *state.Tx) error { return orchestrate.DeleteOrganization(tx, w.org) })
	if n := len(lookup.Organizations(w.db.Local())); n != 0 {
		t.Errorf("%d organizations", n)
	}
}

// Links of a cloned environment, host, platform and distribution to the original lead into the clone; other links stay.
func TestLinksOfAClonePointIntoTheClone(t *testing.T) {
	w := newWorld(t)
	w.app(`{"name": "web"}`)
	at := "organizations/Demo/environments/Default/"
	link := func(key, to string) model.Setting { return model.Setting{Key: key, Link: to, Value: value("1")} }
	w.set(w.owner(model.LevelEnvironment, w.env), link("db", at+"hosts/h/settings/password"))
	w.set(w.owner(model.LevelEnvironment, w.env), link("out", "organizations/Demo/settings/x"))
	var host string
	w.do(func(tx *state.Tx) error {
		platform := "Demo Platform"
		h, err := orchestrate.CreateHost(tx, w.org, w.env, model.Host{Name: "h", Applications: []string{"web"}, Platform: &platform,
			Settings: []model.Setting{link("up", at+"settings/db"), link("own", at+"hosts/h/settings/up")}})
		if err != nil {
			return err
		}
		host = h.ID
		return nil
	})
	w.set(w.context(host, "web"), link("ctx", at+"hosts/h/applications/web/settings/other"))
	w.do(func(tx *state.Tx) error {
		_, err := orchestrate.CreatePlatform(tx, w.org, model.Platform{Name: "p", Driver: model.Driver{ClassName: "x.FreeDriver"}, Settings: []model.Setting{link("zone", "organizations/Demo/platforms/p/settings/region")}})
		return err
	})
	links := func(clone func(tx *state.Tx) error) map[string]string {
		t.Helper()
		out := map[string]string{}
		w.do(func(tx *state.Tx) error {
			err := clone(tx)
			for _, l := range orchestrate.AddedLinks(tx) {
				out[l.New.Name] = l.New.Link
			}
			return err
		})
		return out
	}
	got := links(func(tx *state.Tx) error {
		_, err := orchestrate.CloneEnvironment(tx, w.org, w.env, "Staging")
		return err
	})
	to := "organizations/Demo/environments/Staging/"
	if want := map[string]string{"db": to + "hosts/h/settings/password", "out": "organizations/Demo/settings/x", "up": to + "settings/db",
		"own": to + "hosts/h/settings/up", "ctx": to + "hosts/h/applications/web/settings/other"}; !maps.Equal(got, want) {
		t.Errorf("environment: %v, want %v", got, want)
	}
	got = links(func(tx *state.Tx) error { _, err := orchestrate.CloneHost(tx, w.org, host); return err })
	if want := map[string]string{"up": at + "settings/db", "own": at + "hosts/h-clone/settings/up", "ctx": at + "hosts/h-clone/applications/web/settings/other"}; !maps.Equal(got, want) {
		t.Errorf("host: %v, want %v", got, want)
	}
	got = links(func(tx *state.Tx) error {
		p, err := lookup.ByName[model.PlatformRow](tx, w.org, "p")
		if err != nil {
			return err
		}
		_, err = orchestrate.ClonePlatform(tx, w.org, p.ID, "p2")
		return err
	})
	if got["zone"] != "organizations/Demo/platforms/p2/settings/region" {
		t.Errorf("platform: %v", got)
	}
}
