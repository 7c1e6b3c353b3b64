package fsm_test

import (
	"log/slog"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/fsm"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
	"github.com/muster-hq/muster/internal/panics"
)

func TestPanicFailsTransactionWithoutWriting(t *testing.T) {
	db := statetest.NewOptions(t, state.Options{Tables: tables(t)})
	recovered := db.AllowPanics()
	write := func(tx *state.Tx) error { panic(state.Put(tx, &thing{ID: "a"})) }
	for _, err := range []error{db.Update(t.Context(), write), state.DryRun(db.Local(), "").Try(write)} {
		if !panics.Is(err) {
			t.Errorf("got the error %v", err)
		}
	}

	if _, written := state.Get[thing](db.Local(), "a"); written || recovered.Load() < 2 {
		t.Errorf("written: %v, after %d panics", written, recovered.Load())
	}
}

// Raft doesn't recover either, so the process ends.
func TestPanicWhileApplyingLogIsNotRecovered(t *testing.T) {
	for name, apply := range map[string]func(*state.Store){
		"commit": func(st *state.Store) {
			batch := st.Batch()
			batch.Entry(st.AppliedIndex()+1, start.UnixNano())
			_, _ = batch.Commit(nil)
		},
		"entry": func(st *state.Store) {
			fsm.New(fsm.Options{Store: st, Log: slog.New(slog.DiscardHandler)}).ApplyBatch([]*raft.Log{nil})
		},
	} {
		t.Run(name, func(t *testing.T) {
			st := newMachine(t, state.Options{}).st
			st.SetGuard(statetest.New(t).Local().Guard())
			defer func() {
				if recover() == nil {
					t.Error("the state machine has continued")
				}
			}()

			apply(st)
		})
	}
}
