package rollout_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
)

func TestListsAndCleanerReadOnlyTheRolloutsThatTheyNeed(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	var ids []string // the newest first
	for i := range 30 {
		s.Settle()
		s.Advance(time.Second)
		ids = slices.Insert(ids, 0, s.Begin(model.Waves{}, s.SetPort(fmt.Sprint(8000+i))))
	}

	list := func(f rollout.Filter, after string, want []string) (last string) {
		t.Helper()
		var docs []model.Rollout
		cost := s.DB.Measure(func() { docs, last = s.Viewer().List(f, after, 3) })
		if !slices.EqualFunc(docs, want, func(doc model.Rollout, id string) bool { return doc.ID == id }) ||
			cost.Reads["rollouthost"] > 12 || cost.Reads["rollout"] > 20 {
			t.Errorf("%+v after %q: got %s, want %v: %+v", f, after, model.ToJSON(docs), want, cost)
		}

		return last
	}

	list(rollout.Filter{State: rollout.StateOpen}, "", ids[:1])
	after := ""
	for page := range slices.Chunk(ids, 3) {
		after = list(rollout.Filter{}, after, page)
	}

	var cleaner rollout.Cleaner
	clean := func(want int) {
		t.Helper()
		if n, _, err := cleaner.DeleteOld(t.Context(), s.DB); n != want || err != nil {
			t.Errorf("%d rollouts were deleted, want %d: %v", n, want, err)
		}
	}

	clean(0)
	if cost := s.DB.Measure(func() { clean(0) }); cost.Total > 2 { // the organizations and a quota
		t.Errorf("cleaning unchanged rollouts: %+v", cost)
	}

	s.Advance(91 * 24 * time.Hour)
	clean(len(ids) - 1)
	s.Settle() // ends the hosts of the last one
	clean(1)
}
