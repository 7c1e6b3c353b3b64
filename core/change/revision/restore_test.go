package revision_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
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

func TestRevertRestoresCreatedEditedAndDeletedRows(t *testing.T) {
	f := newFixture(t)
	f.Do(all(f.SetPort("1"), f.createRole("front", "env:Prod", "web")))
	role := f.role(f.DB.Local(), "front")
	f.Do(f.PutSetting(f.Owner(model.LevelRole, role.ID), "a", "1"))
	row := f.commit(all(f.SetPort("2"), f.SetTemplate("new"), f.deleteRole("front"), f.createApp("created")))
	f.Do(f.PutSetting(f.env(), "later", `"kept"`))
	f.Do(f.renameEnvironment(f.prod, "Live"))

	f.Do(f.revert(row))
	r := f.DB.Local()
	f.expectValues("later", "kept kept kept")
	if got := f.Rendered(f.IDs["h00"], "web", "site.conf"); got != "listen 1;\n" {
		t.Errorf("the file is %q", got)
	}

	got := f.role(r, "front")
	if got.ID != role.ID || got.Selector != "env:Live" || len(lookup.SettingRows(r, role.ID)) != 1 {
		t.Errorf("the role is %s", model.ToJSON(got))
	}

	f.ExpectError(coretest.Err(lookup.ByName[model.ApplicationRow](r, f.Org, "created")), model.NotFound, "created")
}

func TestRevertSkipsTheRowsOfDeletedHosts(t *testing.T) {
	f := newFixture(t)
	id := f.IDs["h02"]
	host := f.Owner(model.LevelHost, id)
	f.Do(f.PutSetting(host, "a", "1"))
	row := f.commit(all(f.SetPort("2"), f.PutSetting(host, "a", "2"), f.UpdateHost(id, `{"labels": {"a": "b"}}`)))
	f.deleteHost(id)

	f.Do(f.revert(row))
	f.expectValues("port", "- - -")
	if _, ok := state.Get[model.HostRow](f.DB.Local(), id); ok || len(lookup.SettingRows(f.DB.Local(), id)) > 0 {
		t.Error("the revert has restored rows of the deleted host")
	}
}

func TestRevertIsRefusedIfLaterRevisionsDependOnIt(t *testing.T) {
	f := newFixture(t)
	port := f.commit(f.SetPort("1"))
	f.Do(f.SetPort("2"))
	f.Do(f.SetPort("3"))
	_, last := f.last()
	f.Refused(model.Conflict,
		fmt.Sprintf("setting port of environment Default was edited again: revert revision %d, then %d first", last, last-1),
		f.revert(port))

	app := f.commit(f.createApp("db"))
	role := f.commit(f.createRole("back", "env:Prod", "db"))
	f.Refused(model.Conflict, "it is in use", f.revert(app))

	f.Do(f.PutSetting(f.Owner(model.LevelRole, f.role(f.DB.Local(), "back").ID), "a", "1"))
	f.Refused(model.Conflict, "settings that were added later", f.revert(role))

	deletion := f.commit(f.deleteRole("back"))
	f.Do(f.createRole("back", "env:Prod"))
	f.Refused(model.Conflict, "its name is taken", f.revert(deletion))

	f.Do(f.deleteRole("back"))
	f.Do(f.revert(app))
	f.Refused(model.Conflict, "its application was deleted", f.revert(deletion))
}

// checkNoUndo returns the result of CheckNoUndo for a write.
func (f *fixture) checkNoUndo(write coretest.Write, override ...int) error {
	f.T.Helper()
	tx, _ := f.try(write)
	return revision.CheckNoUndo(tx, f.Org, override)
}

func TestRestoringACanceledValueNeedsItsNumber(t *testing.T) {
	f := newFixture(t)
	f.Do(f.SetPort("1"))
	f.Do(f.Control(f.hold(f.SetPort("2")), "cancel"))
	_, number := f.last()
	f.ExpectError(f.checkNoUndo(f.SetPort("2")), model.Conflict, "which was canceled")
	f.ExpectError(f.checkNoUndo(f.SetPort("2"), number-1), model.Conflict, "setting port of environment Default")
	f.Must(f.checkNoUndo(f.SetPort("2"), number))
	f.Must(f.checkNoUndo(f.SetPort("3")))
	f.Must(f.checkNoUndo(f.PutSetting(f.env(), "root", `"2"`)))
}

func TestRestoringARevertedFileIsFoundAmongOtherEdits(t *testing.T) {
	f := newFixture(t)
	f.Do(f.revert(f.commit(f.SetTemplate("bad"))))
	addPackage := func(tx *state.Tx) error {
		patch := []byte(`{"packages": [{"name": "nginx"}, {"name": "curl"}]}`)
		return coretest.Err(orchestrate.UpdateApplication(tx, f.Org, f.AppID, patch, delivery.Trigger{Handlers: true}))
	}

	f.ExpectError(f.checkNoUndo(all(addPackage, f.SetTemplate("bad"))), model.Conflict, "/etc/nginx/site.conf")
	f.ExpectError(f.checkNoUndo(f.SetTemplate("bad")), model.Conflict, "which was reverted")
	f.Must(f.checkNoUndo(all(addPackage, f.SetTemplate("good"))))

	// Once the file is back, other edits of the application don't restore it again.
	f.Do(f.SetTemplate("bad"))
	f.Must(f.checkNoUndo(addPackage))
}

func TestCheckNoUndoDoesNotConfirmAGuessedSecret(t *testing.T) {
	f := newFixture(t)
	secret := func(value string) coretest.Write {
		return f.PutSetting(f.Context(f.IDs["h00"], "web"), "tls_key", value)
	}
	f.Do(secret(`"first"`))
	f.Do(f.revert(f.commit(secret(`"hunter2"`))))
	right := f.checkNoUndo(secret(`"hunter2"`))
	wrong := f.checkNoUndo(secret(`"guess"`))
	if right == nil || wrong == nil || right.Error() != wrong.Error() {
		t.Errorf("the right guess returns %v, and a wrong one %v", right, wrong)
	}
}

func TestRevertedLineIsFoundAmongOtherEditsOfItsFile(t *testing.T) {
	f := newFixture(t)
	f.Do(f.SetTemplate("a\n"))
	f.Do(f.revert(f.commit(f.SetTemplate("a\nlimit=6666\nb\n"))))
	f.ExpectError(f.checkNoUndo(f.SetTemplate("a\nlimit=6666\nb\ntls=on\n")), model.Conflict,
		"restore lines in /etc/nginx/site.conf of application web")
	f.Must(f.checkNoUndo(f.SetTemplate("a\nlimit=100\nb\ntls=on\n")))
}

func TestRepeatingARevertedDeletionIsCalledADeletion(t *testing.T) {
	f := newFixture(t)
	f.Do(f.createRole("front", "env:Prod", "web"))
	f.Do(f.revert(f.commit(f.deleteRole("front"))))
	f.ExpectError(f.checkNoUndo(f.deleteRole("front")), model.Conflict, "repeat the deletion of role front")
}

func TestSearchForRevertedLinesEndsWithItsRequest(t *testing.T) {
	f := newFixture(t)
	f.Do(f.revert(f.commit(f.SetTemplate("bad\n"))))
	tx, _ := f.try(f.SetTemplate("good\n"))

	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	tx.SetAdmission(func(string) (context.Context, error) { return ctx, nil })
	err := tx.Try(func(tx *state.Tx) error { return revision.CheckNoUndo(tx, f.Org, nil) })
	if !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestFilesBeyondTheSearchForRevertedLinesNeedAReview(t *testing.T) {
	f := newFixture(t)
	id := f.App(`{"name": "big", "files": [{"name": "a", "path": "/a"}, {"name": "b", "path": "/b"},
		{"name": "c", "path": "/c"}, {"name": "d", "path": "/d"}]}`)
	upload := func(text string) coretest.Write {
		content := []byte(strings.Repeat("\xff", 6<<20) + text)
		files := map[string][]byte{"a": content, "b": content, "c": content, "d": content}
		return func(tx *state.Tx) error { return orchestrate.PutFileContents(tx, f.Org, id, maps.All(files)) }
	}

	f.Do(upload("good"))
	f.Do(f.revert(f.commit(upload("bad"))))
	tx, _ := f.try(upload("corrected"))
	f.Must(revision.CheckNoUndo(tx, f.Org, nil))
	f.ExpectJSON(state.Notes[revision.Returning](tx), "64 MiB", "/d of application big")
}
