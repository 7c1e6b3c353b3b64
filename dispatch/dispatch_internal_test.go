package dispatch

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestMessageKeysOfDeletedAgentsAreForgotten(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w := coretest.New(t)
		d := New(Config{Store: w.DB, Log: slog.New(slog.DiscardHandler)})
		for _, id := range []string{"kept", "deleted"} {
			w.Enroll(id, id)
			d.orchestratorFor(&model.Agent{ID: id})
		}

		go func() { _ = d.runQueueCleanup(t.Context()) }()
		synctest.Wait()

		// This agent is gone already, but one of its messages was still being handled.
		d.orchestratorFor(&model.Agent{ID: "late"})
		w.Do(func(tx *state.Tx) error {
			state.Delete[model.Agent](tx, "deleted")
			return nil
		})
		time.Sleep(time.Minute) // on the clock of synctest

		for id, want := range map[string]bool{"kept": true, "deleted": false, "late": false} {
			if _, got := d.messageKeys.Load(id); got != want {
				t.Errorf("the keys of the agent %s are known: %t, want %t", id, got, want)
			}
		}
	})
}
