package fsm_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/muster-hq/muster/fsm"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

// next is a schema that only some machines in these tests know.
const next = state.Schema + 1

// TestUnknownSchemaStopsNode applies an entry that raises the schema, and restores a snapshot with this schema. Both
// errors must name the version that the node needs.
func TestUnknownSchemaStopsNode(t *testing.T) {
	m := newMachine(t, state.Options{Version: "4.5.6", MaxSchema: next})
	m.Apply(m.log(&fsm.Entry{Kind: fsm.KindEpoch, Epoch: 1}))
	c := m.attempt(t, state.TxOptions{}, func(tx *state.Tx) error { return state.RaiseSchema(tx, next) })
	raising := entryOf(c)
	m.commit(t, c)
	check := func(what string, old *machine, err error) {
		t.Helper()
		var e *state.SchemaError
		if len(old.fatal) != 1 || !errors.As(old.fatal[0], &e) ||
			!strings.Contains(old.fatal[0].Error(), "update it to version 4.5.6") {
			t.Errorf("%s: the node was stopped by %v", what, old.fatal)
		}

		if !errors.As(err, &e) {
			t.Errorf("%s: answer %v", what, err)
		}

		if later, ok := old.Apply(old.log(&fsm.Entry{Kind: fsm.KindOpenTerm, Term: 9})).(error); !ok ||
			!errors.Is(later, fsm.ErrStopped) {
			t.Errorf("%s: it goes on: %v", what, later)
		}
	}

	old := newMachine(t, state.Options{})
	old.Apply(old.log(&fsm.Entry{Kind: fsm.KindEpoch, Epoch: 1}))
	err, _ := old.Apply(old.log(raising)).(error)
	check("raise", old, err)
	old = newMachine(t, state.Options{})
	check("snapshot", old, old.Restore(io.NopCloser(bytes.NewReader(persist(t, m)))))
}

// TestBatchSizesAndRestoresGiveSameState applies one random log in batches of different sizes, and once with restores
// in between.
func TestBatchSizesAndRestoresGiveSameState(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	r := rand.New(rand.NewPCG(seed, 1))
	o := state.Options{Window: 120, EventBytes: 6000, MaxSchema: next}
	m := newMachine(t, o)
	var logs []*raft.Log
	add := func(e *fsm.Entry) state.Result {
		l := m.log(e)
		logs = append(logs, l)
		return result(t, m.Apply(l))
	}

	outcomes := map[state.Outcome]int{}
	add(&fsm.Entry{Kind: fsm.KindEpoch, Epoch: 3})
	var waiting []*state.Commit
	for n := range 1200 {
		switch {
		case n == 300:
			waiting = append(waiting, m.attempt(t, state.TxOptions{}, func(tx *state.Tx) error {
				return state.RaiseSchema(tx, next)
			}))
		case n%150 == 149:
			add(&fsm.Entry{Kind: fsm.KindOpenTerm, Term: uint64(n)})
		}

		c := m.attempt(t, state.TxOptions{Actor: fmt.Sprint("a", n%3)}, func(tx *state.Tx) error {
			id := fmt.Sprint(r.IntN(40))
			if r.IntN(4) == 0 {
				state.List[thing](tx, fmt.Sprint("group/", r.IntN(5)))
			}

			if r.IntN(5) == 0 {
				state.Delete[thing](tx, id)
			}

			return state.Put(tx, &thing{ID: fmt.Sprint(r.IntN(40)), Group: fmt.Sprint(r.IntN(5)), N: n})
		})

		waiting = append(waiting, c)
		if len(waiting) < r.IntN(6) {
			continue
		}

		at := start.Add(time.Duration(r.IntN(n+1)) * time.Second)
		order := r.Perm(len(waiting))
		if r.IntN(3) == 0 {
			order = append(order, order[0]) // a repeat
		}

		for _, i := range order {
			e := entryOf(waiting[i])
			e.Time = at
			outcomes[add(e).Outcome]++
		}

		waiting = waiting[:0]
	}

	t.Log(outcomes)
	if outcomes[state.Applied] < 300 || outcomes[state.Conflict] < 50 || state.SchemaOf(m.st.View()) != next {
		t.Errorf("outcomes %v, schema %d do not test much", outcomes, state.SchemaOf(m.st.View()))
	}

	want := statetest.Digest(t, m.st)
	for _, longest := range []int{1, 7, 64, len(logs)} {
		other := newMachine(t, o)
		for rest := logs; len(rest) > 0; {
			n := min(1+r.IntN(longest), len(rest))
			other.ApplyBatch(rest[:n])
			rest = rest[n:]
			if longest != 7 || r.IntN(8) > 0 {
				continue
			}

			// The snapshot brings its own window.
			again := newMachine(t, state.Options{Window: 9, EventBytes: o.EventBytes, MaxSchema: next})
			if err := again.Restore(io.NopCloser(bytes.NewReader(persist(t, other)))); err != nil {
				t.Fatal(err)
			}

			other = again
		}

		if got := statetest.Digest(t, other.st); got != want {
			t.Errorf("in batches of up to %d: %s, one by one %s", longest, got, want)
		}
	}
}
