package orchestrate_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/filetree"
)

const withTree = `{"name":"site","services":[{"name":"web","enabled":true}],"files":[{"name":"own","path":"/s/own"}],
	"trees":[{"name":"t","path":"/s","owner":"www","mode":"640","templates":["*.conf"]}],
	"handlers":[{"on":["deploy"],"do":[{"action":"update","resource":"tree://t"},{"action":"execute","resource":"file://t/run"}]}]}`

// putTree returns the upload of the tree t, from pairs of path and content. Scripts are executable.
func (w *world) putTree(appID string, pairs ...string) func(tx *state.Tx) error {
	w.t.Helper()
	folder := fstest.MapFS{}
	for i := 0; i < len(pairs); i += 2 {
		folder[pairs[i]] = &fstest.MapFile{Data: []byte(pairs[i+1]), Mode: 0o644}
		if strings.HasPrefix(pairs[i+1], "#!") {
			folder[pairs[i]].Mode = 0o755
		}
	}
	tree, err := filetree.Read(folder, ".")
	if err != nil {
		w.t.Fatal(err)
	}
	return func(tx *state.Tx) error {
		if err := orchestrate.PutTree(tx, w.org, appID, "t", tree); err != nil {
			return err
		}
		return orchestrate.CheckQuota(tx)
	}
}

func (w *world) patchApplication(appID, patch string) func(tx *state.Tx) error {
	return func(tx *state.Tx) error {
		_, err := orchestrate.UpdateApplication(tx, w.org, appID, []byte(patch), orchestrate.Trigger{})
		return err
	}
}

// takeResources finishes the open changes of a host, and returns their resources; "-" marks those that are removed.
func (w *world) takeResources(hostID string) string {
	var all []string
	for _, c := range w.open(hostID) {
		for _, t := range c.Tasks {
			if t.Monitor != nil && !*t.Monitor {
				t.Resource = "-" + t.Resource
			}
			if len(t.Restart) > 0 {
				t.Resource += fmt.Sprint(t.Restart)
			}
			all = append(all, t.Resource)
		}
	}
	w.finish(hostID)
	return strings.Join(all, " ")
}

func TestUploadOfATreePlansOnlyItsDifferences(t *testing.T) {
	w := newWorld(t)
	id := w.app(withTree)
	h := w.host("h1", "site")
	for i, step := range []struct {
		write func(tx *state.Tx) error
		want  string
	}{
		{w.putTree(id, "a", "1", "d/e/b", "2"), "/s/d /s/d/e /s/a /s/d/e/b web[2 3]"},
		{w.putTree(id, "a", "1", "d/e/b", "2"), ""},
		{w.putTree(id, "a", "", "d/e/b", "2"), "/s/a web[0]"},
		{w.putTree(id, "a", "", "d", "2"), "-/s/d/e/b -/s/d/e -/s/d /s/d web[3 0]"},
		{w.putTree(id, "d", "2"), "-/s/a web[0]"},
		{w.patchApplication(id, `{"handlers":[],"trees":[{"name":"renamed","path":"/s","owner":"www","mode":"600"}]}`), "/s/d web[0]"},
		{w.patchApplication(id, `{"trees":[]}`), "-/s/d -/s web[0]"},
	} {
		w.do(step.write)
		if got := w.takeResources(h); got != step.want {
			t.Errorf("write %d: got %q, want %q", i, got, step.want)
		}
	}
}

func TestTreeRendersOnlyItsTemplatesAndServesHandlers(t *testing.T) {
	w := newWorld(t)
	id := w.app(withTree)
	h := w.host("h1", "site")
	w.set(w.owner(model.LevelHost, h), model.Setting{Key: "deploy", Value: value("1")})
	if got := w.open(h)[0].Tasks[1].Fail; !strings.Contains(got, "t/run, which is not in its tree") {
		t.Errorf("a handler for a missing file fails with %q", got)
	}
	w.do(w.putTree(id, "d/a.conf", "${_host.name}", "binary.conf", "\x00${x}", "run", "#!${x%y}"))
	w.finish(h)
	for file, want := range map[string]string{"t/d/a.conf": "h1", "t/binary.conf": "\x00${x}", "t/run": "#!${x%y}"} {
		if got := w.rendered(h, "site", file); got != want {
			t.Errorf("%s is %q, want %q", file, got, want)
		}
	}
	w.set(w.context(h, "site"), model.Setting{Key: "deploy", Value: value("2")})
	if got := string(w.open(h)[0].Tasks[4].Want); !strings.Contains(got, `"mode":"750","owner":"www"`) {
		t.Errorf("the script is wanted as %s", got)
	}
	if got := w.takeResources(h); got != "/s /s/d /s/binary.conf /s/d/a.conf /s/run /s/run" {
		t.Errorf("the handler does %q", got)
	}
}

func TestWrongTreeChangesNothing(t *testing.T) {
	w := newWorld(t)
	id := w.app(withTree)
	w.do(w.putTree(id, "text", "${"))
	for want, write := range map[string]func(tx *state.Tx) error{
		`file "t/a.conf": template`:    w.putTree(id, "a.conf", "${"),
		`path "/s/own" is given twice`: w.putTree(id, "own", ""),
		`path is too long`:             w.putTree(id, strings.Repeat("x", 256), ""),
		`file "t/text": template`:      w.patchApplication(id, `{"trees":[{"name":"t","path":"/s","templates":["*"]}]}`),
		`templates has "["`:            w.patchApplication(id, `{"trees":[{"name":"t","path":"/s","templates":["["]}]}`),
		`tree "t": path is /,`:         w.patchApplication(id, `{"trees":[{"name":"t","path":"/"}]}`),
		`names the tree "t", which`:    w.patchApplication(id, `{"trees":[]}`),
	} {
		w.refused(model.Invalid, want, write)
	}
	w.refused(model.NotFound, `has no tree "t"`, w.putTree(w.app(web)))
	other := w.otherOrganization()
	w.refused(model.NotFound, "", func(tx *state.Tx) error { return orchestrate.PutTree(tx, other, id, "t", &filetree.Tree{}) })
	w.refused(model.NotFound, "", func(tx *state.Tx) error { _, err := orchestrate.TreeContent(tx, other, id, "t"); return err })
	w.do(func(tx *state.Tx) error { return orchestrate.LockApplication(tx, w.org, id, true) })
	w.refused(model.Conflict, "locked", w.putTree(id))
}

func TestContentsOfATreeAreCountedAndDeleted(t *testing.T) {
	w := newWorld(t)
	id := w.app(withTree)
	var random strings.Builder
	for range 100_000 {
		random.WriteString(model.NewID())
	}
	large := random.String()
	w.do(func(tx *state.Tx) error { return orchestrate.SetQuota(tx, w.org, []byte(`{"bytes":1048576}`)) })
	w.refused(model.Forbidden, "quota for bytes", w.putTree(id, "large", large))
	w.do(func(tx *state.Tx) error { orchestrate.ResetQuota(tx, w.org); return nil })
	w.do(w.putTree(id, "large", large, "a", "old"))
	if n := w.committed(w.putTree(id, "large", large, "a", "new")); n > 4096 {
		t.Errorf("a small difference commits %d bytes", n)
	}
	if w.collectContents(); !w.stores(large) || !w.stores("new") || w.stores("old") {
		t.Error("the stored contents are not those of the last upload")
	}
	w.do(w.patchApplication(id, `{"handlers":[],"trees":[]}`))
	if w.collectContents(); w.stores(large) {
		t.Error("a content outlives its tree")
	}
}

func TestManifestKeepsItsContentsIfAFileHadTheSameBytes(t *testing.T) {
	w := newWorld(t)
	id := w.app(withTree)
	w.content(id, "own", string(model.ToJSON([]model.TreeEntry{{Path: "a", Mode: 0o644, Digest: state.Digest([]byte("needed"))}})))
	w.do(w.putTree(id, "a", "needed"))
	if w.collectContents(); !w.stores("needed") {
		t.Error("a content of the tree was deleted")
	}
}

func TestTreeWithThousandsOfFilesReachesItsHosts(t *testing.T) {
	w := newWorld(t)
	id := w.app(withTree)
	h := w.host("h1", "site")
	var pairs []string
	for i := range thousands() {
		pairs = append(pairs, fmt.Sprint("f", i), fmt.Sprint(i))
	}
	for _, upload := range [][]string{pairs, nil} {
		w.do(w.putTree(id, upload...))
		w.planAll()
		if got := strings.Count(w.takeResources(h), "/s/f"); got != thousands() {
			t.Errorf("%d files are written or removed", got)
		}
	}
}
