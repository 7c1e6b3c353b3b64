package rollout_test

import (
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

func TestShortRolloutAgeKeepsRevisionsAndOpenRollouts(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 1)
	finished := s.Act(waves{}, runTrue)
	finish(s, executionOn(s, finished, "h00"), "", 1<<20)
	open := s.Begin(waves{}, s.SetPort("81"))
	s.Lead()

	exists := func(id string) bool {
		_, ok := state.Get[model.RolloutRow](s.DB.Local(), model.RolloutKey(s.Org, id))
		return ok
	}

	revisions := func() int { return len(state.Keys[model.RevisionRow](s.DB.Local(), model.ObjectsOf(s.Org))) }
	before := revisions()
	cleaner := rollout.Cleaner{RolloutAge: 5 * time.Minute}
	for _, isKept := range []bool{true, false} {
		s.Advance(3 * time.Minute)
		_, next, err := cleaner.DeleteOld(t.Context(), s.DB)
		s.Must(err)
		if exists(finished) != isKept || next > time.Minute {
			t.Errorf("the finished rollout exists: %t, want %t; the next check is in %s", exists(finished), isKept, next)
		}
	}

	if !exists(open) || revisions() != before {
		t.Errorf("the open rollout exists: %t; %d of %d revisions are left", exists(open), revisions(), before)
	}
}
