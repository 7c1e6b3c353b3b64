package state_test

import (
	"bytes"
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// TestWatchWakesOnlyForChangedReads makes each change while watchers with different reads wait.
func TestWatchWakesOnlyForChangedReads(t *testing.T) {
	reads := map[string]struct {
		fn    func(v *state.View)
		wakes []string
	}{
		"row": {func(v *state.View) {
			state.Get[item](v, "in")
		}, []string{"edit member", "rename member", "delete member", "move member"}},
		"absent": {func(v *state.View) { state.Get[item](v, "new") }, []string{"create member"}},
		"members": {func(v *state.View) {
			state.Keys[item](v, "env/e")
		}, []string{"create member", "delete member", "move member"}},
		"how many": {func(v *state.View) {
			state.Exceeds[item](v, "env/e", 0)
		}, []string{"create member", "delete member", "move member"}},
		"content": {func(v *state.View) {
			state.List[item](v, "env/e")
		}, []string{"edit member", "rename member", "create member", "delete member", "move member"}},
		"name":   {func(v *state.View) { state.Find[item](v, "name/e/new") }, []string{"create member"}},
		"parent": {func(v *state.View) { state.VersionOf[env](v, "e") }, []string{"edit parent", "delete parent"}},
	}

	for change, fn := range changes {
		t.Run(change, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				db := newDB(t)
				put(t, db, &item{ID: "in", Env: "e", Name: "in"}, &item{ID: "o", Env: "other", Name: "o"})
				ctx, cancel := context.WithCancel(t.Context())
				woke := make(map[string]error)
				var names []string
				done := make(chan string)
				results := make(map[string]*error)
				for name, r := range reads {
					ws := state.NewWatchSet()
					r.fn(db.Local().Watched(ws))
					names = append(names, name)
					var err error
					results[name] = &err
					go func() {
						err = ws.Wait(ctx)
						done <- name
					}()
				}

				synctest.Wait() // all wait
				update(t, db, fn)
				synctest.Wait() // those concerned have ended
				cancel()
				for range names {
					name := <-done
					woke[name] = *results[name]
				}

				for name, r := range reads {
					want := false
					for _, w := range r.wakes {
						want = want || w == change
					}

					if want && woke[name] != nil {
						t.Errorf("%s missed the change: %v", name, woke[name])
					}

					if !want && !errors.Is(woke[name], context.Canceled) {
						t.Errorf("%s woke: %v", name, woke[name])
					}
				}
			})
		})
	}
}

func TestWaitReportsEarlierChange(t *testing.T) {
	db := newDB(t)
	put(t, db, &item{ID: "1", Env: "e", Name: "n"})
	ws := state.NewWatchSet()
	v := db.Local().Watched(ws)
	update(t, db, changesTo("1", 5))
	if i, _ := state.Get[item](v, "1"); i.Count != 0 {
		t.Errorf("the view moved: %+v", i)
	}

	if err := ws.Wait(t.Context()); err != nil {
		t.Errorf("a change between view and wait was missed: %v", err)
	}
}

func TestWatchOfNothingEndsWithItsContext(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := state.NewWatchSet().Wait(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("error %v", err)
	}
}

func snapshotOf(t *testing.T, db *statetest.DB) *bytes.Buffer {
	t.Helper()
	return bytes.NewBuffer(db.Save(t))
}

// TestReadsDuringWaitAreNotWatched reads through a watched view while its set waits. The read must neither block nor be
// watched.
func TestReadsDuringWaitAreNotWatched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := newDB(t)
		put(t, db, &item{ID: "a", Env: "e", Name: "a"}, &item{ID: "b", Env: "e", Name: "b"})
		ws := state.NewWatchSet()
		v := db.Local().Watched(ws)
		state.Get[item](v, "a")
		ctx, cancel := context.WithCancel(t.Context())
		waited := make(chan error, 1)
		go func() { waited <- ws.Wait(ctx) }()
		synctest.Wait()
		read := make(chan bool, 1)
		go func() {
			_, ok := state.Get[item](v, "b")
			read <- ok
		}()

		synctest.Wait()
		select {
		case ok := <-read:
			if !ok {
				t.Error("b was not found")
			}
		default:
			t.Error("the read waits for the wait")
		}

		put(t, db, &item{ID: "b", Env: "e", Name: "b2"})
		synctest.Wait()
		select {
		case err := <-waited:
			t.Errorf("what was read during the wait woke it: %v", err)
		default:
		}

		put(t, db, &item{ID: "a", Env: "e", Name: "a2"})
		if err := <-waited; err != nil {
			t.Errorf("missed the change: %v", err)
		}

		cancel()
	})
}

func TestRestoreWakesWatchers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := newDB(t)
		other := newDB(t)
		put(t, db, &item{ID: "1", Env: "e", Name: "n"})
		put(t, other, &item{ID: "1", Env: "e", Name: "n", Count: 42})
		waiting := state.NewWatchSet()
		before := state.NewWatchSet()
		state.Get[item](db.Local().Watched(waiting), "1")
		old := db.Local().Watched(before)
		state.Get[item](old, "1")
		done := make(chan error, 1)
		go func() { done <- waiting.Wait(t.Context()) }()
		synctest.Wait()
		if err := db.Store().Restore(snapshotOf(t, other)); err != nil {
			t.Fatal(err)
		}

		if err := <-done; err != nil {
			t.Errorf("a waiter: %v", err)
		}

		if err := before.Wait(t.Context()); err != nil {
			t.Errorf("one that waits after the restore: %v", err)
		}

		if i, _ := state.Get[item](db.Local(), "1"); i.Count != 42 {
			t.Errorf("restored %+v", i)
		}

		if i, _ := state.Get[item](old, "1"); i.Count != 0 {
			t.Errorf("the view from before the restore moved: %+v", i)
		}
	})
}

// TestWatchSetSince checks that a reader of an earlier state learns of all changes since then, and of no others.
func TestWatchSetSince(t *testing.T) {
	db := newDB(t)
	put(t, db, &item{ID: "a", Env: "e", Name: "a"}, &item{ID: "b", Env: "e", Name: "b"})
	saw := db.Local().Index()
	put(t, db, &item{ID: "a", Env: "e", Name: "a2"})
	for _, c := range []struct {
		key   string
		since uint64
		want  bool
	}{{"a", saw, true}, {"a", saw + 1, false}, {"b", saw, false}, {"b", saw - 1, true}, {"absent", saw, false}} {
		ws := state.NewWatchSetSince(c.since)
		state.Get[item](db.Local().Watched(ws), c.key)
		if got := ws.Changed(); got != c.want {
			t.Errorf("%s has changed since %d: %v", c.key, c.since, got)
		}
	}

	ws := state.NewWatchSet()
	state.Get[item](db.Local().Watched(ws), "a")
	if ws.Changed() {
		t.Error("what was just read has changed")
	}

	if state.NewWatchSetSince(0).Changed() {
		t.Error("nothing that was read has changed")
	}
}

// TestAwait checks that Await returns a view with the entry, whose reads are still watched.
func TestAwait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		db := newDB(t)
		ws := state.NewWatchSet()
		v := db.Local().Watched(ws)
		if same, err := v.Await(t.Context(), v.Index()); err != nil || same != v {
			t.Errorf("an index that is there: %v", err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()

		if _, err := v.Await(ctx, v.Index()+1); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("an index that does not come: %v", err)
		}

		got := make(chan *state.View)
		go func() {
			later, err := v.Await(t.Context(), v.Index()+1)
			if err != nil {
				t.Error(err)
			}

			got <- later
		}()

		synctest.Wait()
		put(t, db, &item{ID: "a", Env: "e", Name: "a"})
		later := <-got
		if _, ok := state.Get[item](later, "a"); !ok || later.Index() != v.Index()+1 {
			t.Errorf("index %d after %d", later.Index(), v.Index())
		}

		put(t, db, &item{ID: "a", Env: "e", Name: "b"})
		if !ws.Changed() {
			t.Error("what was read through the later view is not watched")
		}
	})
}
