package orchestrate_test

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// thousands is a number of files that needs several indexes.
const thousands = 5000

func withFiles(n int) model.Application {
	doc := model.Application{Name: "many"}
	for i := range n {
		doc.Files = append(doc.Files, model.File{Name: fmt.Sprint("f", i), Path: fmt.Sprint("/srv/f", i)})
	}

	return doc
}

// manyFiles creates the application "many" with n files, each with a template of its own.
func manyFiles(w *coretest.World, n int) string {
	w.T.Helper()
	doc := withFiles(n)
	contents := map[string][]byte{}
	for _, f := range doc.Files {
		contents[f.Name] = []byte(f.Name + " on ${_host.name}")
	}

	id := w.App(string(model.ToJSON(doc)))
	w.Do(func(tx *state.Tx) error { return orchestrate.PutFileContents(tx, w.Org, id, maps.All(contents)) })
	return id
}

// committed runs a transaction, and returns the bytes of all its commits.
func committed(w *coretest.World, fn func(tx *state.Tx) error) (n int) {
	w.T.Helper()
	w.DB.BeforeCommit(func(c *state.Commit) { n += c.EncodedSize() })
	defer w.DB.BeforeCommit(nil)
	w.Do(fn)
	return n
}

// collectContents deletes the contents that nothing references.
func collectContents(w *coretest.World) {
	w.T.Helper()
	for range 2 { // the first marks them
		if _, err := state.CollectContents(w.T.Context(), w.DB, w.DB.Local(), -time.Hour); err != nil {
			w.T.Fatal(err)
		}
	}
}

// expireHistory deletes all revisions, which keep the contents of their rows, as the leader does after 90 days.
func expireHistory(w *coretest.World) {
	w.T.Helper()
	w.Advance(91 * 24 * time.Hour)
	_, _, err := new(rollout.Cleaner).DeleteOld(w.T.Context(), w.DB)
	w.Must(err)
}

func stores(w *coretest.World, content string) bool {
	_, ok := state.Content(w.DB.Local(), w.Org, state.Digest([]byte(content)))
	return ok
}

func TestChangeOfOneFileIsSmallAmongThousands(t *testing.T) {
	t.Parallel()
	for _, n := range []int{32, thousands} {
		w := coretest.New(t)
		id := manyFiles(w, n)
		h := w.Host("h1", "many")
		old, _ := document.File(w.DB.Local(), w.Org, id, "f8")
		sizes := []int{
			committed(w, func(tx *state.Tx) error { return orchestrate.PutFileContent(tx, w.Org, id, "f7", []byte("new")) }),
			committed(w, func(tx *state.Tx) error {
				_, err := orchestrate.CreateFile(tx, w.Org, id, model.File{Name: "added", Path: "/added"})
				return err
			}),
			committed(w, func(tx *state.Tx) error {
				_, err := orchestrate.UpdateFile(tx, w.Org, id, "f8", []byte(`{"name":"renamed","mode":"600"}`))
				return err
			}),
			committed(w, func(tx *state.Tx) error { return orchestrate.DeleteFile(tx, w.Org, id, "f0") }),
		}

		t.Logf("%d files: upload, create, update and delete commit %d bytes", n, sizes)
		if max(sizes[0], sizes[1], sizes[2], sizes[3]) > 16<<10 {
			t.Error("a commit has more than 16 KiB")
		}

		if got := w.Steps(h); strings.Count(got, "/srv/f") != 3 {
			t.Errorf("the host gets %.300s", got)
		}

		files, err := document.Files(w.DB.Local(), w.Org, id)
		if err != nil || len(files) != n || files[7].Name != "renamed" || files[7].UUID != old.UUID ||
			files[8].UUID == old.UUID || files[n-1].Name != "added" {
			t.Errorf("%d files, want %d in their order and with their ids: %v", len(files), n, err)
		}

		if got := w.Rendered(h, "many", "renamed"); got != "f8 on h1" {
			t.Errorf("the renamed file is %q", got)
		}
	}
}

func TestCloneOfThousandsOfFilesOutlivesItsOriginal(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	empty := state.StoredBytes(w.DB.Local(), w.Org)
	id := manyFiles(w, thousands)
	var clone *model.ApplicationRow
	w.Do(func(tx *state.Tx) (err error) {
		clone, err = orchestrate.CloneApplication(tx, w.Org, id, "copy")
		return err
	})

	w.Content(id, "f1050", "only in the original")
	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteApplication(tx, w.Org, id) })
	expireHistory(w)
	collectContents(w)
	w.DB.Restore(t, w.DB.Save(t))
	if got, err := orchestrate.FileContent(w.DB.Local(), w.Org, clone.ID,
		"f1050"); string(got) != "f1050 on ${_host.name}" || stores(w, "only in the original") {
		t.Errorf("the clone has %q (%v), or the original's content stays", got, err)
	}

	w.Do(func(tx *state.Tx) error { return orchestrate.DeleteApplication(tx, w.Org, clone.ID) })
	expireHistory(w)
	collectContents(w)
	if n := state.StoredBytes(w.DB.Local(), w.Org) - empty; n != 0 {
		t.Errorf("%d bytes are left", n)
	}
}

func TestDeferredPlanKeepsThePreviousFiles(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	id := w.App(string(model.ToJSON(withFiles(40))))
	h := ""
	for i := range manyHosts {
		h = w.Host(fmt.Sprint("h", i), "many")
	}

	w.Content(id, "f7", "new")
	collectContents(w)
	w.PlanAll()
	if got := w.Steps(h); got != "apply files /srv/f7" {
		t.Errorf("the host gets %q", got)
	}
}

func TestFilesBeyondTheLimitsAreRefused(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	long := withFiles(1100)
	for i := range long.Files {
		long.Files[i].Path += strings.Repeat("/directory", 400)
	}

	w.Refused(model.TooLarge, "bytes, but the maximum is 4194304", func(tx *state.Tx) error {
		_, err := orchestrate.CreateApplication(tx, w.Org, long)
		return err
	})

	id := w.App(string(model.ToJSON(withFiles(model.MaxFiles))))
	w.Refused(model.TooLarge, `"many" would have 10001 files, counting all entries of its trees, but the maximum is 10000`,
		func(tx *state.Tx) error {
			_, err := orchestrate.CreateFile(tx, w.Org, id, model.File{Name: "more", Path: "/more"})
			return err
		})
}

// manyHosts is a number of hosts that needs a deferred plan.
const manyHosts = 80
