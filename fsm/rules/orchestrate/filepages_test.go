package orchestrate_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// thousands returns a number of files that needs several indexes.
func thousands() int {
	if testing.Short() {
		return 1100
	}
	return 5000
}

func withFiles(n int) model.Application {
	doc := model.Application{Name: "many"}
	for i := range n {
		doc.Files = append(doc.Files, model.File{Name: fmt.Sprint("f", i), Path: fmt.Sprint("/srv/f", i)})
	}
	return doc
}

// manyFiles creates the application "many" with n files, each with a template of its own.
func (w *world) manyFiles(n int) string {
	w.t.Helper()
	doc, contents := withFiles(n), map[string][]byte{}
	for _, f := range doc.Files {
		contents[f.Name] = []byte(f.Name + " on ${_host.name}")
	}
	id := w.app(string(model.ToJSON(doc)))
	w.do(func(tx *state.Tx) error { return orchestrate.PutFileContents(tx, w.org, id, maps.All(contents)) })
	return id
}

// committed runs a transaction, and returns the bytes of all its commits.
func (w *world) committed(fn func(tx *state.Tx) error) (n int) {
	w.t.Helper()
	w.db.BeforeCommit(func(c *state.Commit) { n += c.EncodedSize() })
	defer w.db.BeforeCommit(nil)
	w.do(fn)
	return n
}

// collectContents deletes the contents that nothing references.
func (w *world) collectContents() {
	w.t.Helper()
	for range 2 { // the first marks them
		if _, err := state.CollectContents(w.t.Context(), w.db, w.db.Local(), -time.Hour); err != nil {
			w.t.Fatal(err)
		}
	}
}

func (w *world) stores(content string) bool {
	_, ok := state.Content(w.db.Local(), w.org, state.Digest([]byte(content)))
	return ok
}

func TestChangeOfOneFileIsSmallAmongThousands(t *testing.T) {
	for _, n := range []int{32, thousands()} {
		w := newWorld(t)
		id := w.manyFiles(n)
		h := w.host("h1", "many")
		was, _ := document.File(w.db.Local(), w.org, id, "f8")
		sizes := []int{
			w.committed(func(tx *state.Tx) error { return orchestrate.PutFileContent(tx, w.org, id, "f7", []byte("new")) }),
			w.committed(func(tx *state.Tx) error {
				_, err := orchestrate.CreateFile(tx, w.org, id, model.File{Name: "added", Path: "/added"})
				return err
			}),
			w.committed(func(tx *state.Tx) error {
				_, err := orchestrate.UpdateFile(tx, w.org, id, "f8", []byte(`{"name":"renamed","mode":"600"}`))
				return err
			}),
			w.committed(func(tx *state.Tx) error { return orchestrate.DeleteFile(tx, w.org, id, "f0") }),
		}
		t.Logf("%d files: upload, create, update and delete commit %d bytes", n, sizes)
		if max(sizes[0], sizes[1], sizes[2], sizes[3]) > 12<<10 {
			t.Error("a commit has more than 12 KiB")
		}
		if got := w.steps(h); strings.Count(got, "/srv/f") != 3 {
			t.Errorf("the host gets %.300s", got)
		}
		files, err := document.Files(w.db.Local(), w.org, id)
		if err != nil || len(files) != n || files[7].Name != "renamed" || files[7].UUID != was.UUID || files[8].UUID == was.UUID || files[n-1].Name != "added" {
			t.Errorf("%d files, want %d in their order and with their ids: %v", len(files), n, err)
		}
		if got := w.rendered(h, "many", "renamed"); got != "f8 on h1" {
			t.Errorf("the renamed file is %q", got)
		}
	}
}

func TestCloneOfThousandsOfFilesOutlivesItsOriginal(t *testing.T) {
	w := newWorld(t)
	empty := state.StoredBytes(w.db.Local(), w.org)
	id := w.manyFiles(thousands())
	var clone *model.ApplicationRow
	w.do(func(tx *state.Tx) (err error) {
		clone, err = orchestrate.CloneApplication(tx, w.org, id, "copy")
		return err
	})
	w.content(id, "f1050", "only in the original")
	w.do(func(tx *state.Tx) error { return orchestrate.DeleteApplication(tx, w.org, id) })
	w.collectContents()
	w.db.Restore(t, w.db.Save(t))
	if got, err := orchestrate.FileContent(w.db.Local(), w.org, clone.ID, "f1050"); string(got) != "f1050 on ${_host.name}" || w.stores("only in the original") {
		t.Errorf("the clone has %q (%v), or the original's content stays", got, err)
	}
	w.do(func(tx *state.Tx) error { return orchestrate.DeleteApplication(tx, w.org, clone.ID) })
	w.collectContents()
	if n := state.StoredBytes(w.db.Local(), w.org) - empty; n != 0 {
		t.Errorf("%d bytes are left", n)
	}
}

func TestDeferredPlanKeepsThePreviousFiles(t *testing.T) {
	w := newWorld(t)
	id, h := w.app(string(model.ToJSON(withFiles(40)))), ""
	for i := range manyHosts {
		h = w.host(fmt.Sprint("h", i), "many")
	}
	w.content(id, "f7", "new")
	w.collectContents()
	w.planAll()
	if got := w.steps(h); got != "apply files /srv/f7" {
		t.Errorf("the host gets %q", got)
	}
}

func TestFilesBeyondTheLimitsAreRefused(t *testing.T) {
	w := newWorld(t)
	long := withFiles(1100)
	for i := range long.Files {
		long.Files[i].Path += strings.Repeat("/directory", 400)
	}
	w.refused(model.TooLarge, "bytes, but the maximum is 4194304", func(tx *state.Tx) error {
		_, err := orchestrate.CreateApplication(tx, w.org, long)
		return err
	})
	id := w.app(string(model.ToJSON(withFiles(model.MaxFiles))))
	w.refused(model.TooLarge, `"many" would have 10001 files, counting all entries of its trees, but the maximum is 10000`, func(tx *state.Tx) error {
		_, err := orchestrate.CreateFile(tx, w.org, id, model.File{Name: "more", Path: "/more"})
		return err
	})
}
