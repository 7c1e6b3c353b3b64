package lookup_test

import (
	"bytes"
	"encoding/json"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestSameNamesInTwoOrganizations(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	other := w.OtherOrganization()
	w.App(coretest.WebApp)
	mine := w.Org
	env := w.Env
	h := w.Host("h1", "web")
	w.Do(func(tx *state.Tx) error {
		e, err := lookup.ByName[model.EnvironmentRow](tx, other, "Default")
		w.Org = other
		w.Env = e.ID
		return err
	})

	w.App(strings.Replace(coretest.WebApp, `"value":80`, `"value":99`, 1))
	theirs := w.Host("h1", "web")
	for id, want := range map[string]string{h: "80", theirs: "99"} {
		org := mine
		if id == theirs {
			org = other
		}

		o, err := resolve.Origin(w.DB.Local(), org, id, "web", "port")
		if err != nil || string(o.Value) != want {
			t.Errorf("host of %s: %s %v", org, o.Value, err)
		}
	}

	w.Set(w.Owner(model.LevelOrganization, other), model.Setting{Key: "port", Value: coretest.Value("1")})
	if w.Steps(theirs) == "" {
		t.Error("their handlers did not run")
	}

	w.Org = mine
	w.Env = env
	if got := w.Steps(h); got != "" {
		t.Errorf("a setting of the other organization set off %s", got)
	}

	for _, doc := range []any{
		lookup.All[model.EnvironmentRow](w.DB.Local(), mine), lookup.All[model.ApplicationRow](w.DB.Local(), mine),
		lookup.Hosts(w.DB.Local(), mine, env),
	} {
		text, err := json.Marshal(doc)
		if err != nil || bytes.Contains(text, []byte(other)) {
			t.Errorf("what is listed holds the other organization: %s %v", text, err)
		}
	}
}

func TestObjectsAreFoundOnlyInTheirOrganization(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	app := w.App(coretest.WebApp)
	host := w.Host("h1", "web")
	other := w.OtherOrganization()
	context := w.Context(host, "web")
	view := w.DB.Local()
	for name, find := range map[string]func(org string) error{
		"host by id":   func(org string) error { return coretest.Err(lookup.ByID[model.HostRow](view, org, host)) },
		"host by name": func(org string) error { return coretest.Err(lookup.HostByName(view, org, w.Env, "h1")) },
		"environment":  func(org string) error { return coretest.Err(lookup.EnvironmentByID(view, org, w.Env)) },
		"application":  func(org string) error { return coretest.Err(lookup.TemplatedByID(view, org, app)) },
		"context": func(org string) error {
			_, _, err := lookup.InstallationByName(view, org, host, "web")
			return err
		},
		"owner": func(org string) error {
			return lookup.CheckOwnerExists(view, model.Owner{Level: context.Level, OrgID: org, ID: context.ID})
		},
	} {
		own := find(w.Org)
		foreign := find(other)
		if own != nil || model.CodeOf(foreign) != model.NotFound {
			t.Errorf("%s: %v in its organization, %v in another", name, own, foreign)
		}
	}

	if n := len(lookup.Hosts(view, other, w.Env)) + len(lookup.Installations(view, other, host)); n > 0 {
		t.Errorf("another organization lists %d of the objects", n)
	}
}

func TestDeletingObjectsAreNotFound(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	kept := w.Environment("Kept")
	w.Do(func(tx *state.Tx) error { return orchestrate.MarkEnvironmentDeleted(tx, w.Org, w.Env) })
	w.ExpectError(coretest.Err(lookup.EnvironmentByID(w.DB.Local(), w.Org, w.Env)), model.NotFound, "environment")
	w.ExpectError(coretest.Err(lookup.ByName[model.EnvironmentRow](w.DB.Local(), w.Org, "Default")),
		model.NotFound, `"Default"`)
	w.Must(coretest.Err(lookup.EnvironmentByID(w.DB.Local(), w.Org, kept)))

	w.Do(func(tx *state.Tx) error { return orchestrate.MarkOrganizationDeleted(tx, w.Org) })
	view := w.DB.Local()
	w.ExpectError(coretest.Err(lookup.OrganizationByID(view, w.Org)), model.NotFound, "organization")
	w.ExpectError(coretest.Err(lookup.OrganizationByName(view, "Demo")), model.NotFound, `"Demo"`)
	w.ExpectError(coretest.Err(lookup.EnvironmentByID(view, w.Org, kept)), model.NotFound, "organization")
	if lookup.OrganizationExists(view, w.Org) || len(lookup.Organizations(view)) > 0 {
		t.Error("the organization is still listed")
	}
}

func TestListsAreSortedByName(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	names := []string{"d", "b", "e", "a", "c"}
	for _, name := range names {
		w.App(`{"name": "` + name + `"}`)
	}

	var host, got string
	for _, name := range names {
		host = w.Host(name, names...)
	}

	view := w.DB.Local()
	for _, h := range lookup.Hosts(view, w.Org, w.Env) {
		got += h.Name
	}

	for _, c := range lookup.Installations(view, w.Org, host) {
		got += lookup.ApplicationName(view, c.AppID)
	}

	if got != "abcdeabcde" {
		t.Errorf("hosts and applications are listed as %s", got)
	}
}
