package fleetseed

import (
	"bytes"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/fsm/state/statetest"
)

func TestCopiesHaveAsMuchHistoryAsPlannedHosts(t *testing.T) {
	const days = 8
	store := &Offline{Store: statetest.New(t, orchestrate.Tables()...).Store(), Now: time.Now()}
	aged, err := NewAged(t.Context(), store, "acme", 3, 1)
	for day := 0; day < days && err == nil; day++ {
		err = aged.Day(t.Context())
	}

	if err != nil {
		t.Fatal(err)
	}

	// Each change of the planned host supersedes a manifest and a target, and each installation a baseline.
	superseded := 2*(2*days) + len(aged.hosts)*len(agedApplications())
	view := store.Store.View()
	got, err := state.CollectContents(t.Context(), store, view, time.Hour)
	if err != nil || got.Marked-superseded >= 2*days {
		t.Errorf("%d contents are not referenced: %v", got.Marked, err)
	}

	for _, h := range aged.hosts {
		changes := state.List[model.Change](view, model.ChangesOf(h.ID))
		if orders := state.Keys[model.Order](view, model.OrdersOf(h.ID)); len(changes) <= 2*days ||
			len(orders) != len(changes) {
			t.Errorf("%s has %d changes and %d orders", h.Name, len(changes), len(orders))
		}

		last, _ := state.Find[model.Change](view, model.ChangeNumbered(h.ID, len(changes)-1))
		if text, _ := state.Content(view, h.OrgID, lookup.WithTasks(view, last).Tasks[0].Content); !last.Done ||
			!bytes.Contains(text, []byte(h.Name)) {
			t.Errorf("the last change of %s, done %t, writes %.40q", h.Name, last.Done, text)
		}

		if d, _ := inventory.Get(view, h.ID, "facter"); d.Latest.Version != days ||
			d.Latest.Size < 11_000 || d.Latest.Size > 13_000 {
			t.Errorf("the answer of %s is %+v", h.Name, d.Latest)
		}

		if d, _ := inventory.Get(view, h.ID, model.DocumentPackages); d.Latest.Version != 2 {
			t.Errorf("the packages of %s are %+v", h.Name, d.Latest)
		}
	}
}
