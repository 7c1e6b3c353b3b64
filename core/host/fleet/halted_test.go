package fleet_test

import (
	"testing"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/fleet"
	"github.com/muster-hq/muster/fsm/model"
)

func TestHostsOfAStoppedRolloutAreNotUpdating(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	index := new(fleet.Index)
	expect := func(want model.HostStatus) {
		t.Helper()
		selected, err := index.Get(s.DB.Local(), s.Org).Select("name:h01", fleet.FullAccess())
		if err != nil {
			t.Fatal(err)
		}

		if got := selected.Hosts[0].Summary; got.Status != want {
			t.Errorf("h01 is %s (%s), want %s", got.Status, got.Reason, want)
		}
	}

	id := s.Begin(model.Waves{Canary: "h00"}, s.SetTemplate("broken"))
	expect(model.StatusUpdating)
	s.Settle()
	expect(model.StatusNotApplied)
	s.Do(s.Control(id, "resume"))
	expect(model.StatusUpdating)
}
