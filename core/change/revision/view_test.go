package revision_test

import (
	"testing"

	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestHostSeesOnlyTheRolloutsInWhichItHadItsTurn(t *testing.T) {
	f := newFixture(t)
	f.Do(f.SetPort("1"))
	port := f.hold(f.SetPort("2"), "h00")
	f.Content(f.AppID, "site.conf", "${port} ${root!}")
	f.hold(f.PutSetting(f.env(), "root", `"/srv"`), "h01")
	f.expectValues("port", "2 1 1")
	f.expectValues("root", "- /srv -")

	r := f.DB.Local()
	if got := f.setting(r, "port").Value; string(got) != `"2"` {
		t.Errorf("the latest state has %s", got)
	}

	if got := f.setting(revision.At(r, f.Org, model.MainTrack), "port").Value; string(got) != `"1"` {
		t.Errorf("the released state has %s", got)
	}

	next := revision.Next(r, f.IDs["h02"], f.unreleased(port))
	if string(f.setting(next, "port").Value) != `"2"` || f.setting(next, "root").Value != nil {
		t.Error("a turn must add its own rollout and no other")
	}

	// A view must not pass its own rows on to the view of another host.
	if got := f.setting(revision.ViewOf(f.view("h02"), f.IDs["h00"]), "port").Value; string(got) != `"2"` {
		t.Errorf("through the view of h02, h00 sees %s", got)
	}

	f.Do(func(tx *state.Tx) error {
		revision.Release(tx, f.unreleased(port))
		return nil
	})

	f.expectValues("port", "2 2 2")
	f.expectValues("root", "- /srv -")
}

func TestCancelRestoresTheLatestStateAndMovesNoView(t *testing.T) {
	f := newFixture(t)
	f.Do(f.SetPort("1"))
	id := f.hold(f.SetPort("2"), "h00")
	held := f.setting(f.DB.Local(), "port")
	f.Do(f.Control(id, "cancel"))
	f.expectValues("port", "2 1 1")
	if got := f.setting(f.DB.Local(), "port"); string(got.Value) != `"1"` || got.Version <= held.Version {
		t.Errorf("the latest state has %s in version %d, after version %d", got.Value, got.Version, held.Version)
	}

	// The next edit of the setting replaces the canceled value in the host's turn.
	next := f.hold(f.SetPort("3"), "h01")
	f.expectValues("port", "2 3 1")
	f.Do(func(tx *state.Tx) error { return revision.Advance(tx, f.IDs["h00"], f.unreleased(next)) })
	f.expectValues("port", "3 3 1")
}

func TestCanceledRolloutThatNoHostHasIsForgotten(t *testing.T) {
	f := newFixture(t)
	f.Do(f.Control(f.hold(f.SetPort("2")), "cancel"))
	f.expectValues("port", "- - -")
	if left := revision.ListUnreleased(f.DB.Local(), f.Org); len(left) > 0 {
		t.Errorf("left over: %s", model.ToJSON(left))
	}
}

func TestJoinedRolloutDeliversAllItsRevisionsTogether(t *testing.T) {
	f := newFixture(t)
	f.hold(all(f.SetPort("1"), f.PutSetting(f.env(), "root", `"/srv"`)), "h00")
	joined := f.hold(f.SetPort("2"), "h01")
	f.expectValues("port", "1 2 -")
	f.expectValues("root", "/srv /srv -")

	_, last := f.last()
	numbers := revision.Numbers(f.DB.Local(), f.Org, f.unreleased(joined).Revisions...)
	if len(numbers) != 2 || numbers[0] != last-1 || numbers[1] != last {
		t.Errorf("the rollout has the revisions %v, want the two up to %d", numbers, last)
	}

	f.Do(f.Control(joined, "cancel"))
	f.expectValues("port", "1 2 -")
	f.expectValues("root", "/srv /srv -")
	if got := f.setting(f.DB.Local(), "root"); got.Value != nil {
		t.Errorf("the cancel has left %s in the latest state", got.Value)
	}
}

func TestViewHasEarlierLabelsAndTheCurrentName(t *testing.T) {
	f := newFixture(t)
	id := f.IDs["h00"]
	f.Do(f.UpdateHost(id, `{"labels": {"tier": "old"}}`))
	f.hold(all(f.SetPort("2"), f.UpdateHost(id, `{"labels": {"tier": "new"}}`)))
	f.Do(f.UpdateHost(id, `{"name": "renamed"}`))
	if host, _ := state.Get[model.HostRow](f.view("h00"), id); host.Name != "renamed" || host.Labels["tier"] != "old" {
		t.Errorf("the view has the host %s with %v", host.Name, host.Labels)
	}

	f.deleteHost(id)
	if _, ok := state.Get[model.HostRow](f.view("h01"), id); ok {
		t.Error("a view has a deleted host")
	}
}

func TestEarlierLinksAndSelectorsFollowRenames(t *testing.T) {
	f := newFixture(t)
	const link = "organizations/Demo/environments/Default/hosts/h01/settings/target"
	f.Do(f.PutSetting(f.Owner(model.LevelHost, f.IDs["h01"]), "target", `"1"`))
	f.Do(put(f.env(), model.Setting{Key: "port", Link: link, Value: coretest.Value(`"0"`)}))
	f.Do(f.createRole("front", "env:default label.env:Default"))
	f.hold(all(f.SetPort("2"), f.updateRole("front", `{"q": "label.a:b"}`)))

	// The environments swap their names, so resolving by name would find the wrong one.
	f.Do(f.renameEnvironment(f.Env, "Test"))
	f.Do(f.renameEnvironment(f.prod, "Default"))
	f.Do(f.UpdateHost(f.IDs["h01"], `{"name": "db"}`))
	const renamed = "organizations/Demo/environments/Test/hosts/db/settings/target"
	if got := f.setting(f.view("h00"), "port").Link; got != renamed {
		t.Errorf("the earlier link is %q", got)
	}

	if got := f.role(f.view("h00"), "front").Selector; got != "env:Test label.env:Default" {
		t.Errorf("the earlier selector is %q", got)
	}
}

func TestCopyingIsRefusedWhileVersionsDiffer(t *testing.T) {
	f := newFixture(t)
	f.hold(f.SetTemplate("new"), "h00")
	r := f.DB.Local()
	app := state.RowName{Table: "application", Key: f.AppID}
	f.Must(revision.CheckCurrent(r, f.HostRow(f.IDs["h00"]), app))
	f.Must(revision.CheckCurrent(r, f.HostRow(f.IDs["h01"])))
	f.ExpectError(revision.CheckCurrent(r, f.HostRow(f.IDs["h01"]), app), model.Conflict, "application web")

	f.Must(revision.CheckReleased(r, f.Org, f.Env))
	f.ExpectError(revision.CheckReleased(r, f.Org, f.AppID), model.Conflict, "application web")
}
