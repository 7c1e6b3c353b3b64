package lookup_test

import (
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestOnlyURLPathsEscapeNames(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(coretest.WebApp)
	host := w.Host("a b", "web")
	context := w.Context(host, "web")
	w.Set(context, coretest.PlainSetting("port", "81"))
	view := w.DB.Local()
	const hosts = "organizations/Demo/environments/Default/hosts/"
	setting := lookup.SettingRows(view, context.ID)[0]
	for _, c := range [][2]string{
		{lookup.Path(view, w.HostRow(host)), hosts + "a b"},
		{lookup.OwnerPath(view, context), hosts + "a b/applications/web"},
		{lookup.OwnerPath(view, lookup.OwnerOfOrganizationID(w.Org)), "organizations/Demo"},
		{lookup.Path(view, setting), hosts + "a b/applications/web/settings/port"},
		{lookup.URLPath(setting, view), "/" + hosts + "a%20b/applications/web/settings/port"},
		{lookup.URLPath(w.Change(host), view), "/" + hosts + "a%20b/changes/1"},
	} {
		if c[0] != c[1] {
			t.Errorf("the path is %q, want %q", c[0], c[1])
		}
	}
}

func TestPlaceOfDeletedRowIsFoundInTheEarlierState(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	host := w.Host("h1")
	owner := w.Owner(model.LevelHost, host)
	w.Set(owner, coretest.PlainSetting("port", "81"))
	before := w.DB.Local()
	setting := lookup.SettingRows(before, host)[0]
	w.Do(func(tx *state.Tx) error { return delivery.DeleteMachine(tx, w.Org, host) })
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteHost(tx, w.Org, host) })
	after := w.DB.Local()

	if paths := lookup.Path(after, setting) + lookup.URLPath(setting, after) +
		lookup.OwnerPath(after, owner); paths != "" {
		t.Errorf("deleted rows have the paths %q", paths)
	}

	want := lookup.Place{OrgID: w.Org, EnvID: w.Env, HostID: host, Path: "environments/Default/hosts/h1/settings/port"}
	if got, ok := lookup.PlaceOf(setting, after, before); !ok || got != want {
		t.Errorf("the place is %+v, want %+v", got, want)
	}

	event := &state.Event{Kind: "host.updated", Org: w.Org, Object: host}
	old := lookup.EventPath(before, event)
	is := lookup.EventPath(after, event)
	if !strings.HasSuffix(old, "/hosts/h1") || is != "/organizations/Demo" {
		t.Errorf("an event without a path is at %q, and at %q after the deletion", old, is)
	}
}
