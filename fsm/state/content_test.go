package state_test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/seal"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// contentRows returns the stored rows of contents.
func contentRows(t *testing.T, v *state.View) (rows []state.RawRow) {
	t.Helper()
	err := state.Rows(v, func(r state.RawRow) error {
		if r.Table == "_contents" || r.Table == "_chunks" {
			rows = append(rows, r)
		}

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	return rows
}

// shows returns the names of rows that contain one of the strings in their value, key or ranges.
func shows(t *testing.T, v *state.View, texts ...string) (rows []string) {
	t.Helper()
	err := state.Rows(v, func(r state.RawRow) error {
		for _, text := range texts {
			if bytes.Contains(r.Value, []byte(text)) || strings.Contains(r.Key+fmt.Sprint(r.Ranges), text) {
				rows = append(rows, r.Table+" "+r.Key)
			}
		}

		return nil
	})
	if err != nil {
		t.Fatal(err)
	}

	return rows
}

func putContent(t *testing.T, db *statetest.DB, domain, content string) string {
	t.Helper()
	digest := ""
	do(t, db, func(tx *state.Tx) (err error) {
		digest, err = state.PutContent(tx, domain, []byte(content))
		return err
	})

	return digest
}

func wantContent(t *testing.T, v *state.View, domain, digest, want string) {
	t.Helper()
	if got, ok := state.Content(v, domain, digest); !ok || string(got) != want {
		t.Fatalf("the content of %s is %.40q, %v", domain, got, ok)
	}
}

func collect(t *testing.T, db *statetest.DB) {
	t.Helper()
	for range 2 {
		if _, err := state.CollectContents(t.Context(), db, db.Local(), -time.Hour); err != nil {
			t.Fatal(err)
		}
	}
}

// TestContentsAreEncryptedPerOrganization stores the same content for two organizations. The rows must not reveal that
// or what it is, and neither organization's references keep the other's content.
func TestContentsAreEncryptedPerOrganization(t *testing.T) {
	db, _, _ := sealing(t)
	const text = "password = tr0ub4dor"
	digest := putContent(t, db, "acme", text)
	if _, ok := state.Content(db.Local(), "other", digest); ok {
		t.Fatal("another organization reads it by its digest")
	}

	one := contentRows(t, db.Local())
	putContent(t, db, "other", text)
	both := contentRows(t, db.Local())
	at := db.Local().Index()
	putContent(t, db, "acme", text)
	if len(one) != 1 || len(both) != 2 || db.Local().Index() != at {
		t.Fatalf("%d rows, with another organization %d, index %d then %d", len(one), len(both), at, db.Local().Index())
	}

	large := make([]byte, 700<<10) // some of its chunks start like a sealed value
	if _, err := rand.Read(large); err != nil {
		t.Fatal(err)
	}

	for i := 0; i < len(large); i += 1 << 10 {
		large[i] = 0xA5
	}

	big, err := statetest.PutContent(t.Context(), db, "acme", large)
	if err != nil {
		t.Fatal(err)
	}

	putNotes(t, db, note{ID: "1", Org: "acme", Text: digest + " and " + big})
	if got := shows(t, db.Local(), text, "tr0ub4dor", digest, big, string(large[1000:1030])); len(got) > 0 {
		t.Errorf("contents or their digests are in %v", got)
	}

	collect(t, db)
	wantContent(t, db.Local(), "acme", digest, text)
	wantContent(t, db.Local(), "acme", big, string(large))
	if _, ok := state.Content(db.Local(), "other", digest); ok {
		t.Error("content that only another organization names was kept")
	}

	// After a rotation everything is encrypted again, under the same names.
	do(t, db, func(tx *state.Tx) error { return state.RotateDataKey(tx, "acme") })
	for rows := stale(t, db.Local()); len(rows) > 0; rows = stale(t, db.Local()) {
		do(t, db, func(tx *state.Tx) error {
			_, err := state.Reseal(tx, rows)
			return err
		})
	}

	v := db.Local()
	do(t, db, func(tx *state.Tx) error { return state.DeleteOldDataKeys(tx, v, "acme") })
	wantContent(t, db.Local(), "acme", digest, text)
	wantContent(t, db.Local(), "acme", big, string(large))
	at = db.Local().Index()
	putContent(t, db, "acme", text)
	if db.Local().Index() != at {
		t.Error("after a rotation an existing content is stored again")
	}

	// Contents of an organization without keys are deleted.
	do(t, db, func(tx *state.Tx) error {
		state.DeleteDataKeys(tx, "acme")
		state.Delete[note](tx, "1")
		return nil
	})

	collect(t, db)
	collect(t, db)
	if rows := contentRows(t, db.Local()); len(rows) > 0 {
		t.Errorf("%d rows of a deleted organization are left", len(rows))
	}
}

// TestContentsAfterRotationAndRestore checks that a rotation of the cluster key also rewraps the key for content names.
func TestContentsAfterRotationAndRestore(t *testing.T) {
	db, ring, _ := sealing(t)
	digest := putContent(t, db, "acme", "a file")
	next := seal.NewKey()
	ring.Add(next)
	do(t, db, func(tx *state.Tx) error { return state.PutClusterKeys(tx, state.ClusterKeys{Active: next.ID()}) })
	do(t, db, func(tx *state.Tx) error {
		_, err := state.RewrapDataKeys(tx, "acme")
		return err
	})

	if ids := state.ClusterKeyIDs(db.Local()); !slices.Equal(ids, []string{next.ID()}) {
		t.Errorf("the state names the cluster keys %v", ids)
	}

	wantContent(t, db.Local(), "acme", digest, "a file")
	saved := db.Save(t)
	only := &seal.Keyring{}
	only.Add(next)
	fresh := statetest.NewOptions(t, state.Options{Tables: statetest.Tables(t, noteTable()), Keys: only})
	fresh.Restore(t, saved)
	wantContent(t, fresh.Local(), "acme", digest, "a file")
}

// BenchmarkPutContent stores contents of 4 KiB.
func BenchmarkPutContent(b *testing.B) {
	db := statetest.New(b, noteTable())
	text := strings.Repeat("listen = 0.0.0.0:8080\n", 190)
	for i := 0; b.Loop(); i++ {
		err := db.Inject(func(tx *state.Tx) error {
			_, err := state.PutContent(tx, "acme", fmt.Append(nil, i, text))
			return err
		})
		if err != nil {
			b.Fatal(err)
		}
	}
}

// TestTransactionWithManyContents adds and then refers to more contents than fit one commit.
func TestTransactionWithManyContents(t *testing.T) {
	db := statetest.New(t, noteTable())
	noise := make([]byte, 3000<<10)
	_, _ = rand.Read(noise)
	largest := 0
	commits := 0
	db.BeforeCommit(func(c *state.Commit) {
		largest = max(largest, c.EncodedSize())
		commits++
	})

	put := func() (digests []string) {
		t.Helper()
		update(t, db, func(tx *state.Tx) error {
			digests = nil
			for i := range 3000 {
				from := i << 10
				to := (i + 1) << 10
				if i == 7 {
					to = from + 500<<10 // this one does not fit by itself
				}

				digest, err := state.PutContent(tx, "acme", noise[from:to])
				if err != nil {
					return err
				}

				digests = append(digests, digest)
			}

			return state.Put(tx, &note{ID: "i1", Org: "acme", Text: digests[0]})
		})

		return digests
	}

	for _, digest := range put() {
		if _, ok := state.Content(db.Local(), "acme", digest); !ok {
			t.Fatalf("content %s is missing", digest)
		}
	}

	if largest > state.MaxCommit || commits > 40 {
		t.Errorf("%d commits, the largest of %d bytes", commits, largest)
	}

	commits = 0
	put()
	if commits != 1 {
		t.Errorf("%d commits to refer to existing contents", commits)
	}
}

func TestSmallContentTakesOneRow(t *testing.T) {
	// Random bytes don't shrink, and one more byte says that they aren't compressed.
	for size, wantRows := range map[int]int{0: 1, 255: 1, 256: 1, 2047: 1, 2048: 2} {
		db, _, _ := sealing(t)
		content := make([]byte, size)
		_, _ = rand.Read(content) // never fails
		digest, err := statetest.PutContent(t.Context(), db, "acme", content)
		if err != nil {
			t.Fatal(err)
		}

		wantContent(t, db.Local(), "acme", digest, string(content))
		if rows := contentRows(t, db.Local()); len(rows) != wantRows {
			t.Errorf("%d bytes take %d rows, want %d", size, len(rows), wantRows)
		}

		collect(t, db)
		if rows := contentRows(t, db.Local()); len(rows) != 0 {
			t.Errorf("%d rows of %d unreferenced bytes are left", len(rows), size)
		}
	}
}

// Applying a commit doesn't check whether new content exists, so verification alone must refuse the second writer.
func TestContentThatWasCreatedConcurrentlyIsStoredOnce(t *testing.T) {
	db := newDB(t)
	putContent(t, db, "a", "creates the keys")
	late := attempt(t, db, func(tx *state.Tx) error {
		_, err := state.PutContent(tx, "a", []byte("same"))
		return err
	})

	digest := putContent(t, db, "a", "same")
	if got := propose(t, db, late).Outcome; got != state.Conflict {
		t.Errorf("the second commit: %s, want %s", got, state.Conflict)
	}

	view := db.Local()
	wantContent(t, view, "a", digest, "same")
	want := state.CountStoredBytes(view)["a"]
	if got := state.StoredBytes(view, "a"); got != want {
		t.Errorf("%d bytes are counted, but %d are stored", got, want)
	}
}
