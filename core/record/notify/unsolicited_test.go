package notify_test

import (
	"fmt"
	"testing"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

func TestUnsolicitedMailHasDailyLimits(t *testing.T) {
	for name, c := range map[string]struct{ sources, recipients, want int }{
		"to one recipient": {sources: 2100, recipients: 1, want: 5},
		"from one source":  {sources: 1, recipients: 2100, want: 50},
		"in the cluster":   {sources: 100, recipients: 500, want: 2000},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			var sent int
			err := statetest.New(t, orchestrate.Tables()...).Update(t.Context(), func(tx *state.Tx) error {
				sent = 0
				for i := range c.want + 10 {
					recipient := fmt.Sprintf("user%d@example.org", i%c.recipients)
					ok, err := notify.CountUnsolicited(tx, fmt.Sprint(i%c.sources), recipient)
					if err != nil {
						return err
					}

					if ok {
						sent++
					}
				}

				return nil
			})
			if err != nil || sent != c.want {
				t.Errorf("%d were sent, want %d: %v", sent, c.want, err)
			}
		})
	}
}
