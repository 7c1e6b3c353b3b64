package dispatch

import (
	"testing"

	"github.com/muster-hq/muster/dispatch/wire"
)

func TestSyncStateKeepsAllFields(t *testing.T) {
	t.Parallel()
	got := syncState(wire.SyncState{
		Epoch: 1, Above: 2, Journal: "j", Floor: 3, Highest: 4, Digest: "d", AlertsReset: 5,
		Orders: []wire.HeldOrder{{ID: "o", ChangeID: "c", ChangeNum: 6, Epoch: 7, Term: 8, Sequence: 9, Done: true, Steps: "ce", Error: "why"}},
	})
	if got.Epoch != 1 || got.Above != 2 || got.Journal != "j" || got.Floor != 3 || got.Highest != 4 || got.Digest != "d" || got.AlertsReset != 5 {
		t.Errorf("%+v", got)
	}
	if h := got.Orders[0]; h.ID != "o" || h.ChangeID != "c" || h.ChangeNum != 6 || h.Epoch != 7 || h.Term != 8 || h.Sequence != 9 || !h.Done ||
		len(h.Steps) != 2 || !h.Steps[0].OK || h.Steps[1].OK || h.Steps[1].Error != "why" {
		t.Errorf("%+v", got.Orders)
	}
}
