package rollout

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

func TestSlowStepThatWaitsIsRepeatedOnlyAfterAChange(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		db := statetest.New(t, orchestrate.Tables()...)
		waits := &slowWaits{waits: map[string]slowWait{}}
		steps := 0
		advance := func(view *state.View) (time.Duration, error) {
			steps++
			state.Keys[model.OrganizationRow](view, model.AllOrganizations)
			time.Sleep(5 * slowStep) // on the clock of synctest
			return maxIdle, nil
		}

		expectSteps := func(when string, period time.Duration, want int) {
			t.Helper()
			steps = 0
			for end := time.Now().Add(period); time.Now().Before(end); {
				wait, err := waits.step(db.Local(), "rollout", advance)
				if err != nil || wait <= 0 || wait > maxPause {
					t.Fatalf("%s: the step returns %s, %v", when, wait, err)
				}

				time.Sleep(wait)
			}

			if steps != want {
				t.Errorf("%s: %d steps, want %d", when, steps, want)
			}
		}

		// The first step shows that the rollout is slow, and the second records what it depends on.
		expectSteps("at first", maxSlowWait/2, 2)

		err := db.Update(t.Context(), func(tx *state.Tx) error {
			_, err := orchestrate.CreateOrganization(tx, model.Organization{Name: "new"}, "", false)
			return err
		})
		if err != nil {
			t.Fatal(err)
		}

		expectSteps("after a change", maxPause, 1)
		expectSteps("without a change", maxSlowWait/2, 0)
		expectSteps("when the result is old", maxSlowWait, 1)
	})
}
