package dispatch

import (
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/dispatch/wire"
	"github.com/muster-hq/muster/fsm/state"
)

func TestSyncStateKeepsAllFields(t *testing.T) {
	t.Parallel()
	got := syncState(wire.SyncState{
		Epoch:       1,
		Above:       2,
		Journal:     "j",
		Floor:       3,
		Highest:     4,
		Digest:      "d",
		AlertsReset: 5,
		Orders: []wire.HeldOrder{{
			ID:           "o",
			ChangeID:     "c",
			ChangeNum:    6,
			ChangeDigest: "v",
			Epoch:        7,
			Term:         8,
			Sequence:     9,
			Done:         true,
			Steps:        "ce",
			Error:        "why",
		}},
	})

	if got.Epoch != 1 || got.Above != 2 || got.Journal != "j" || got.Floor != 3 || got.Highest != 4 ||
		got.AlertsReset != 5 {
		t.Errorf("%+v", got)
	}

	if h := got.Orders[0]; h.ID != "o" || h.ChangeID != "c" || h.ChangeNum != 6 || h.Epoch != 7 ||
		h.Term != 8 || h.Sequence != 9 || !h.Done || h.ChangeDigest != "v" ||
		len(h.Steps) != 2 || !h.Steps[0].OK || h.Steps[1].OK || h.Steps[1].Error != "why" {
		t.Errorf("%+v", got.Orders)
	}
}

func TestOutboxReadsNothingOfAgentsWhoseSyncRequestIsNotDue(t *testing.T) {
	t.Parallel()
	const offline = 30
	w := coretest.New(t)
	w.Token("any", 0, time.Time{})
	for i := range offline {
		id := fmt.Sprint("agent", i)
		w.Do(func(tx *state.Tx) error {
			return coretest.Err(enrollment.Enroll(tx, coretest.Enrollment("any", id, id)))
		})
	}

	w.DB.Restore(t, w.DB.Save(t))
	o := newOutbox(New(Config{
		Store:        w.DB,
		Log:          slog.New(slog.DiscardHandler),
		MinBackoff:   time.Hour,
		MaxBackoff:   time.Hour,
		Authenticate: func(state.Reader, string) ([]byte, error) { return []byte("code"), nil },
	}))

	o.findOutOfSync()
	round := func() {
		o.d.hostsWithoutOrder(w.DB.Local())
		o.sendDue(t.Context(), w.DB.Local())
		o.wg.Wait()
	}

	if cost := w.DB.Measure(round); len(o.outOfSync) != offline || cost.Reads["agentsync"] < offline {
		t.Fatalf("the first round for %d agents: %+v", len(o.outOfSync), cost)
	}

	if cost := w.DB.Measure(round); cost.Total > 5 {
		t.Errorf("a round without requests: %+v", cost)
	}

	o.d.wakeOutbox("agent1")
	if cost := w.DB.Measure(round); cost.Reads["agentsync"] == 0 || cost.Reads["agentsync"] > 5 {
		t.Errorf("a round after one agent has connected: %+v", cost)
	}
}
