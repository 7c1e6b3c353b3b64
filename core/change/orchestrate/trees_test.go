package orchestrate_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/model/filetree"
	"github.com/muster-hq/muster/fsm/state"
)

const withTree = `{"name":"site","services":[{"name":"web","enabled":true}],"files":[{"name":"own","path":"/s/own"}],
	"trees":[{"name":"t","path":"/s","owner":"www","mode":"640","templates":["*.conf"]}],
	"handlers":[{"on":["deploy"],"do":[{"action":"update","resource":"tree://t"},{"action":"execute","resource":"file://t/run"}]}]}`

func patchApplication(w *coretest.World, appID, patch string) func(tx *state.Tx) error {
	return func(tx *state.Tx) error {
		_, err := orchestrate.UpdateApplication(tx, w.Org, appID, []byte(patch), delivery.Trigger{})
		return err
	}
}

func TestUploadOfATreePlansOnlyItsDifferences(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(withTree)
	h := w.Host("h1", "site")
	for i, step := range []struct {
		write func(tx *state.Tx) error
		want  string
	}{
		{w.PutTree(id, "a", "1", "d/e/b", "2"), "/s/d /s/d/e /s/a /s/d/e/b web[2 3]"},
		{w.PutTree(id, "a", "1", "d/e/b", "2"), ""},
		{w.PutTree(id, "a", "", "d/e/b", "2"), "/s/a web[0]"},
		{w.PutTree(id, "a", "", "d", "2"), "-/s/d/e/b -/s/d/e -/s/d /s/d web[0 3]"},
		{w.PutTree(id, "d", "2"), "-/s/a web[0]"},
		{patchApplication(w, id, `{"handlers":[],"trees":[{"name":"renamed","path":"/s","owner":"www","mode":"600"}]}`),
			"/s/d web[0]"},
		{patchApplication(w, id, `{"trees":[]}`), "-/s/d web[0] -/s"},
	} {
		w.Do(step.write)
		if got := w.TakeResources(h); got != step.want {
			t.Errorf("write %d: got %q, want %q", i, got, step.want)
		}
	}
}

func TestTreeRendersOnlyItsTemplatesAndServesHandlers(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(withTree)
	h := w.Host("h1", "site")
	w.Set(w.Owner(model.LevelHost, h), model.Setting{Key: "deploy", Value: coretest.Value("1")})
	if got := w.Open(h)[0].Tasks[1].Fail; !strings.Contains(got, "t/run, which is not in its tree") {
		t.Errorf("a handler for a missing file fails with %q", got)
	}

	w.Do(w.PutTree(id, "d/a.conf", "${_host.name}", "binary.conf", "\x00${x}", "run", "#!${x%y}"))
	w.Finish(h)
	for file, want := range map[string]string{"t/d/a.conf": "h1", "t/binary.conf": "\x00${x}", "t/run": "#!${x%y}"} {
		if got := w.Rendered(h, "site", file); got != want {
			t.Errorf("%s is %q, want %q", file, got, want)
		}
	}

	w.Set(w.Context(h, "site"), model.Setting{Key: "deploy", Value: coretest.Value("2")})
	if got := string(w.Open(h)[0].Tasks[4].Want); !strings.Contains(got, `"mode":"750","owner":"www"`) {
		t.Errorf("the script is wanted as %s", got)
	}

	if got := w.TakeResources(h); got != "/s /s/d /s/binary.conf /s/d/a.conf /s/run /s/run" {
		t.Errorf("the handler does %q", got)
	}
}

func TestWrongTreeChangesNothing(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(withTree)
	w.Do(w.PutTree(id, "text", "${"))
	for want, write := range map[string]func(tx *state.Tx) error{
		`file "t/a.conf": template`:    w.PutTree(id, "a.conf", "${"),
		`path "/s/own" is given twice`: w.PutTree(id, "own", ""),
		`path is too long`:             w.PutTree(id, strings.Repeat("x", 256), ""),
		`file "t/text": template`:      patchApplication(w, id, `{"trees":[{"name":"t","path":"/s","templates":["*"]}]}`),
		`templates has "["`:            patchApplication(w, id, `{"trees":[{"name":"t","path":"/s","templates":["["]}]}`),
		`tree "t": path is /,`:         patchApplication(w, id, `{"trees":[{"name":"t","path":"/"}]}`),
		`names the tree "t", which`:    patchApplication(w, id, `{"trees":[]}`),
	} {
		w.Refused(model.Invalid, want, write)
	}

	w.Refused(model.NotFound, `has no tree "t"`, w.PutTree(w.App(coretest.WebApp)))
	other := w.OtherOrganization()
	w.Refused(model.NotFound, "", func(tx *state.Tx) error {
		return orchestrate.PutTree(tx, other, id, "t", &filetree.Tree{})
	})
	w.Refused(model.NotFound, "", func(tx *state.Tx) error {
		_, err := orchestrate.TreeContent(tx, other, id, "t")
		return err
	})

	w.Do(func(tx *state.Tx) error { return orchestrate.LockApplication(tx, w.Org, id, true) })
	w.Refused(model.Conflict, "locked", w.PutTree(id))
}

func TestContentsOfATreeAreCountedAndDeleted(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(withTree)
	var random strings.Builder
	for range 100_000 {
		random.WriteString(model.NewID())
	}

	large := random.String()
	w.Do(func(tx *state.Tx) error { return orchestrate.SetQuota(tx, w.Org, []byte(`{"bytes":1048576}`)) })
	w.Refused(model.Forbidden, "quota for bytes", w.PutTree(id, "large", large))
	w.Do(func(tx *state.Tx) error {
		state.Delete[model.QuotaRow](tx, w.Org)
		return nil
	})

	w.Do(w.PutTree(id, "large", large, "a", "old"))
	if n := committed(w, w.PutTree(id, "large", large, "a", "new")); n > 5<<10 {
		t.Errorf("a small difference commits %d bytes", n)
	}

	collectContents(w)
	if !stores(w, "old") {
		t.Error("the history has lost a content")
	}

	expireHistory(w)
	collectContents(w)
	if !stores(w, large) || !stores(w, "new") || stores(w, "old") {
		t.Error("the stored contents do not match the last upload")
	}

	w.Do(patchApplication(w, id, `{"handlers":[],"trees":[]}`))
	expireHistory(w)
	collectContents(w)
	if stores(w, large) {
		t.Error("a content outlives its tree")
	}
}

func TestManifestKeepsItsContentsIfAFileHadTheSameBytes(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(withTree)
	w.Content(id, "own",
		string(model.ToJSON([]model.TreeEntry{{Path: "a", Mode: 0o644, Digest: state.Digest([]byte("needed"))}})))
	w.Do(w.PutTree(id, "a", "needed"))
	collectContents(w)
	if !stores(w, "needed") {
		t.Error("content of the tree was deleted")
	}
}

func TestTreeWithThousandsOfFilesReachesItsHosts(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(withTree)
	h := w.Host("h1", "site")
	var pairs []string
	for i := range thousands {
		pairs = append(pairs, fmt.Sprint("f", i), fmt.Sprint(i))
	}

	for _, upload := range [][]string{pairs, nil} {
		w.Do(w.PutTree(id, upload...))
		w.PlanAll()
		if got := strings.Count(w.TakeResources(h), "/s/f"); got != thousands {
			t.Errorf("%d files are written or removed", got)
		}
	}
}
