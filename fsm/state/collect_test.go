package state_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// contentStore is a store with a clock that the test sets.
type contentStore struct {
	*statetest.DB
	t   *testing.T
	now time.Time
}

func newContentStore(t *testing.T) *contentStore {
	k := &contentStore{DB: statetest.New(t, noteTable()), t: t, now: time.Now()}
	k.SetClock(func() time.Time { return k.now })
	return k
}

const keepFor = 24 * time.Hour

func (k *contentStore) collect() state.Collected {
	k.t.Helper()
	got, err := state.CollectContents(k.t.Context(), k, k.Local(), keepFor)
	if err != nil {
		k.t.Fatal(err)
	}

	return got
}

// later runs a collection after d.
func (k *contentStore) later(d time.Duration) state.Collected {
	k.t.Helper()
	k.now = k.now.Add(d)
	return k.collect()
}

func (k *contentStore) has(digest string) bool {
	k.t.Helper()
	_, ok := state.Content(k.Local(), "acme", digest)
	return ok
}

// rows counts the rows that the store keeps about contents.
func (k *contentStore) rows() (n int) {
	k.t.Helper()
	err := state.Rows(k.Local(), func(r state.RawRow) error {
		if r.Table == "_contents" || r.Table == "_chunks" || r.Table == "_unreferenced" {
			n++
		}

		return nil
	})
	if err != nil {
		k.t.Fatal(err)
	}

	return n
}

func (k *contentStore) stage(size int) (digest string) {
	k.t.Helper()
	noise := make([]byte, size)
	_, _ = rand.Read(noise)
	digest, err := statetest.PutContent(k.t.Context(), k, "acme", noise)
	if err != nil {
		k.t.Fatal(err)
	}

	return digest
}

// reference puts a row that references stored content.
func (k *contentStore) reference(id, digest string) {
	k.t.Helper()
	update(k.t, k.DB, func(tx *state.Tx) error { return state.Put(tx, &note{ID: id, Org: "acme", Text: "of " + digest}) })
}

// TestUnreferencedContentsAreDeleted checks that the collection keeps referenced contents, and others until their mark
// is old enough.
func TestUnreferencedContentsAreDeleted(t *testing.T) {
	k := newContentStore(t)
	if got := k.collect(); got != (state.Collected{}) {
		t.Errorf("an empty store: %+v", got)
	}

	named := k.stage(1000)
	early := k.stage(300 << 10)
	unused := k.stage(500 << 10)
	k.reference("i1", named)
	if got := k.collect(); got != (state.Collected{Marked: 2}) {
		t.Errorf("first collection: %+v", got)
	}

	if got := k.later(keepFor - time.Minute); got != (state.Collected{}) || !k.has(early) || !k.has(unused) {
		t.Errorf("before the age: %+v", got)
	}

	k.reference("i2", early)
	if got := k.later(2 * time.Minute); got != (state.Collected{Deleted: 1}) {
		t.Errorf("after the age: %+v", got)
	}

	if !k.has(named) || !k.has(early) || k.has(unused) {
		t.Errorf("exists: named %v, early %v, unused %v", k.has(named), k.has(early), k.has(unused))
	}

	update(t, k.DB, func(tx *state.Tx) error {
		state.Delete[note](tx, "i1")
		state.Delete[note](tx, "i2")
		return nil
	})

	k.later(time.Hour)
	k.later(keepFor + time.Hour)
	if k.rows() != 0 {
		t.Errorf("%d rows of unreferenced contents are left", k.rows())
	}
}

// TestIncompleteUploadsAreDeleted interrupts an upload and then uploads the same content again.
func TestIncompleteUploadsAreDeleted(t *testing.T) {
	k := newContentStore(t)
	noise := make([]byte, 400<<10)
	_, _ = rand.Read(noise)
	ctx, cancel := context.WithCancel(t.Context())
	commits := 0
	k.BeforeCommit(func(*state.Commit) {
		commits++
		if commits == 3 { // the domain's keys, a part
			cancel()
		}
	})

	if _, err := statetest.PutContent(ctx, k, "acme", noise); err == nil {
		t.Fatal("the upload was not interrupted")
	}

	k.BeforeCommit(nil)
	if k.rows() == 0 {
		t.Fatal("the interrupted upload left no rows")
	}

	if got := k.collect(); got != (state.Collected{Marked: 1}) {
		t.Errorf("first collection: %+v", got)
	}

	digest, err := statetest.PutContent(t.Context(), k, "acme", noise) // again, completely
	if err != nil {
		t.Fatal(err)
	}

	k.reference("i1", digest)
	if got := k.later(keepFor + time.Minute); got != (state.Collected{Deleted: 1}) || !k.has(digest) {
		t.Errorf("after the age: %+v, the content is there: %v", got, k.has(digest))
	}
}

// TestContentReferencedDuringCollectionIsKept applies a commit that references a content between a collection's read
// and its commits, and a collection between such a transaction's read and its commit.
func TestContentReferencedDuringCollectionIsKept(t *testing.T) {
	body := []byte("a file")
	addReference := func(tx *state.Tx) error {
		digest, err := state.PutContent(tx, "acme", body)
		if err != nil {
			return err
		}

		return state.Put(tx, &note{ID: "i1", Org: "acme", Text: "of " + digest})
	}

	for _, c := range []struct {
		name   string
		marked time.Duration // how long ago the content was marked; 0 if it was not
		first  bool          // the collection starts first
	}{
		{"during marking", 0, true},
		{"during deletion", keepFor + time.Hour, true},
		{"marked after the read", 0, false},
		{"deleted after the read", keepFor + time.Hour, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			k := newContentStore(t)
			digest, err := statetest.PutContent(t.Context(), k, "acme", body)
			if err != nil {
				t.Fatal(err)
			}

			if c.marked > 0 {
				k.collect()
				k.now = k.now.Add(c.marked)
			}

			done := false
			between := func(f func()) {
				k.BeforeCommit(func(*state.Commit) {
					if !done {
						done = true
						f()
					}
				})
			}

			if c.first {
				between(func() {
					if err := k.Inject(addReference); err != nil {
						t.Error(err)
					}
				})

				k.collect()
			} else {
				between(func() {
					if _, err := state.CollectContents(t.Context(), injector{k}, k.Local(), keepFor); err != nil {
						t.Error(err)
					}
				})

				update(t, k.DB, addReference)
			}

			k.BeforeCommit(nil)
			if !done {
				t.Fatal("nothing was committed in between")
			}

			for range 3 {
				k.later(keepFor + time.Hour)
				if !k.has(digest) {
					t.Fatal("a referenced content was deleted")
				}
			}
		})
	}
}

// injector runs transactions without the BeforeCommit hook.
type injector struct{ k *contentStore }

func (i injector) Update(_ context.Context, fn func(tx *state.Tx) error) error { return i.k.Inject(fn) }

// TestCollectionCommitsAreLimited deletes content of the maximum size, and more small ones than fit into one commit.
func TestCollectionCommitsAreLimited(t *testing.T) {
	k := newContentStore(t)
	for i := range 700 {
		update(t, k.DB, func(tx *state.Tx) error {
			_, err := state.PutContent(tx, "acme", []byte(fmt.Sprint("content ", i)))
			return err
		})
	}

	k.stage(state.MaxContent)
	most := 0
	k.BeforeCommit(func(c *state.Commit) { most = max(most, len(c.Writes)) })
	if got := k.collect(); got.Marked != 701 {
		t.Errorf("%+v", got)
	}

	if got := k.later(keepFor + time.Hour); got.Deleted != 701 || k.rows() != 0 {
		t.Errorf("%+v, %d rows are left", got, k.rows())
	}

	if most > 600 {
		t.Errorf("a commit of the collection has %d writes", most)
	}
}

// TestListKeepsItsContents checks that contents are kept while a list that names them is referenced.
func TestListKeepsItsContents(t *testing.T) {
	k := newContentStore(t)
	one := k.stage(1000)
	other := k.stage(1000)
	var list string
	update(t, k.DB, func(tx *state.Tx) (err error) {
		if list, err = state.PutList(tx, "acme", []byte(`["`+one+`"]`)); err != nil {
			return err
		}

		return state.Put(tx, &note{ID: "i1", Org: "acme", Text: list})
	})

	k.collect()
	k.later(keepFor + time.Hour)
	if !k.has(list) || !k.has(one) || k.has(other) {
		t.Errorf("exists: list %v, its content %v, another %v", k.has(list), k.has(one), k.has(other))
	}

	update(t, k.DB, func(tx *state.Tx) error {
		state.Delete[note](tx, "i1")
		return nil
	})

	k.later(time.Hour)
	k.later(keepFor + time.Hour)
	if k.has(list) || k.has(one) {
		t.Error("contents of a list that nothing references were kept")
	}
}

// TestStaleTransactionKeepsNothingDeleted refers to content that was marked and deleted after the transaction's view.
func TestStaleTransactionKeepsNothingDeleted(t *testing.T) {
	k := newContentStore(t)
	body := []byte("text")
	if _, err := statetest.PutContent(t.Context(), k, "acme", body); err != nil {
		t.Fatal(err)
	}

	k.SetClock(func() time.Time { return k.now })
	done := false
	k.BeforeCommit(func(*state.Commit) {
		if !done {
			done = true
			k.BeforeCommit(nil)
			k.collect()
			k.later(keepFor + time.Hour)
		}
	})

	var digest string
	update(t, k.DB, func(tx *state.Tx) (err error) {
		if digest, err = state.PutContent(tx, "acme", body); err != nil {
			return err
		}

		return state.Put(tx, &note{ID: "i1", Org: "acme", Text: digest})
	})

	if !k.has(digest) {
		t.Error("a row refers to content that does not exist")
	}
}

// TestCollectionInSeveralSweeps has more contents than one sweep covers, so lists and their contents are in different
// sweeps.
func TestCollectionInSeveralSweeps(t *testing.T) {
	o := diskOptions(t, 4<<10)
	o.Tables = statetest.Tables(t, noteTable())
	k := &contentStore{DB: statetest.NewOptions(t, o), t: t, now: time.Now()}
	k.SetClock(func() time.Time { return k.now })
	var kept, lost []string
	update(t, k.DB, func(tx *state.Tx) (err error) {
		kept = nil
		lost = nil
		put := func(f func(*state.Tx, string, []byte) (string, error), text ...any) string {
			digest, failure := f(tx, "acme", fmt.Append(nil, text...))
			err = errors.Join(err, failure)
			return digest
		}

		for i := range 30 {
			direct := put(state.PutContent, "direct", i)
			listed := put(state.PutContent, "listed", i)
			unused := put(state.PutContent, "unused", i)
			inner := put(state.PutList, listed)
			outer := put(state.PutList, inner)
			lost = append(lost, unused, put(state.PutList, unused))
			kept = append(kept, direct, listed, inner, outer)
			err = errors.Join(err, state.Put(tx, &note{ID: fmt.Sprint(i), Org: "acme", Text: direct + outer}))
		}

		return err
	})

	waitForDisk(t, k.DB)
	collect := func(want state.Collected) {
		t.Helper()
		if got, err := state.CollectInSweepsForTest(t.Context(), k, k.Local(), keepFor, 16); err != nil || got != want {
			t.Fatalf("%+v, %v, want %+v", got, err, want)
		}

		k.now = k.now.Add(keepFor + time.Hour)
	}

	if cost := k.Measure(func() {
		collect(state.Collected{Marked: len(lost)})
	}); cost.Reads[(*note)(nil).Table()] < 30*90/16 {
		t.Errorf("too few sweeps for 90 contents that are not lists: %+v", cost)
	}

	k.reference("late", lost[0])
	collect(state.Collected{Deleted: len(lost) - 1})
	for _, digest := range append(kept, lost[0]) {
		if !k.has(digest) {
			t.Fatal("a referenced content was deleted")
		}
	}

	if want := len(kept) + 1; k.rows() != want {
		t.Errorf("%d rows are left, want %d and no mark", k.rows(), want)
	}
}

func TestCollectionReadsEachRowOnceForAllOrganizations(t *testing.T) {
	const organizations = 50
	k := newContentStore(t)
	for i := range organizations {
		update(t, k.DB, func(tx *state.Tx) error {
			org := fmt.Sprint("org", i)
			digest, err := state.PutContent(tx, org, []byte("text"))
			return errors.Join(err, state.Put(tx, &note{ID: org, Org: org, Text: digest}))
		})
	}

	if cost := k.Measure(func() { k.collect() }); cost.Reads[(*note)(nil).Table()] != organizations || cost.Commits != 0 {
		t.Errorf("%+v", cost)
	}
}
