package coretest_test

import (
	"bytes"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/panics"
)

// panicIn makes the reads of an object panic below a function.
func panicIn(s *coretest.Site, function, id string) {
	s.DB.AllowPanics()
	s.DB.Store().OnRead(func(_, name string, _ int) {
		if strings.Contains(name, id) && bytes.Contains(debug.Stack(), []byte(function)) {
			panic("bug")
		}
	})
}

func TestPanicInTurnFailsOnlyThatHost(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 3)
	id := s.Begin(model.Waves{Batch: "3"}, s.SetPort("81"))
	panicIn(s, ".startTurn(", s.IDs["h02"])
	s.Settle()

	s.ExpectFiles("h00", "listen 81;")
	s.ExpectFiles("h01", "listen 81;")
	row, _ := state.Get[model.RolloutHostRow](s.DB.Local(), model.RolloutHostKey(s.Rollout(id).Key(), s.IDs["h02"]))
	if row.State != model.RolloutFailed || row.Reason != panics.ErrRecovered.Error() {
		t.Errorf("the host is %s: %s", row.State, row.Reason)
	}
}

func TestPanicInDecisionPausesRollout(t *testing.T) {
	t.Parallel()
	s := coretest.NewSite(t, 2)
	id := s.Begin(model.Waves{Batch: "1"}, s.SetPort("81"))
	panicIn(s, "rollout.load", id)
	s.Must(coretest.Err(s.Runner().Step(t.Context(), state.NewWatchSet())))

	if ro := s.Rollout(id); ro.Halt != model.RolloutPaused || ro.Reason != panics.ErrRecovered.Error() {
		t.Errorf("the rollout is %q: %s", ro.Halt, ro.Reason)
	}
}

func TestPanicInFactsHoldsThemOnThatHostUntilItIsFixed(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	w.App(`{"format": 2, "name": "web", "files": [{"name": "a", "path": "/a", "content": "${_facts.cpus!1}"}]}`)
	s := w.EnrollHosts(2)
	for _, id := range s.IDs {
		s.Do(func(tx *state.Tx) error {
			return inventory.Put(tx, s.HostRow(id), model.DocumentFacts, []byte(`{"cpus": 2}`))
		})
	}

	planFacts := func() {
		s.Advance(time.Minute)
		s.Must(delivery.PlanFacts(t.Context(), s.DB, nil))
		s.Settle()
	}

	panicIn(s, ".acceptFacts", s.IDs["h00"])
	planFacts()
	s.ExpectFiles("h00")
	s.ExpectFiles("h01", "2")
	s.ExpectJSON(document.Sync(s.DB.Local(), s.HostRow(s.IDs["h00"]), resolve.SeeAll), "a bug in the server")

	panicIn(s, "no function", "")
	planFacts()
	s.ExpectFiles("h00", "2")
}
