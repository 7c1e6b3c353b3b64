package dispatch

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/enrollment"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

func TestWaitingListIsBoundedAndForgetsSilentMachines(t *testing.T) {
	t.Parallel()
	w := coretest.New(t)
	list := newWaitingList()
	start := time.Now()
	w.Do(func(tx *state.Tx) error { return state.Put(tx, &model.DiscoveryRow{EnvID: w.Env, OrgID: w.Org}) })
	view := w.DB.Local()
	made := 0
	fill := func(org string, n int, at time.Time, address func(i int) netip.Addr) (listed int) {
		for i := range n {
			made++
			id := fmt.Sprint(made)
			if list.put(view, org, &enrollment.Candidate{
				Code:    id,
				AgentID: id,
				Name:    id,
				EnvID:   w.Env,
				Address: address(i),
				Seen:    at,
			}) == "" {
				listed++
			}
		}

		return listed
	}

	unknown := func(int) netip.Addr { return netip.Addr{} }
	if n := fill(w.Org, 60, start, func(int) netip.Addr {
		return netip.MustParseAddr("192.0.2.1")
	}); n != maxPendingPerAddress {
		t.Errorf("one address has %d places", n)
	}

	if n := fill(w.Org, 60, start, func(i int) netip.Addr {
		return netip.MustParseAddr(fmt.Sprint("2001:db8::", i))
	}); n != maxPendingPerAddress {
		t.Errorf("one IPv6 network has %d places", n)
	}

	if n := fill(w.Org, 1000, start, unknown); n != maxPendingPerEnv-2*maxPendingPerAddress {
		t.Errorf("%d more machines found a place", n)
	}

	if full := list.put(view, w.Org, &enrollment.Candidate{
		Code:    "1",
		AgentID: "other",
		EnvID:   w.Env,
		Seen:    start,
	}); full == "" {
		t.Error("another key has taken the code of a machine")
	}

	if full := list.put(view, w.Org, &enrollment.Candidate{
		Code:    "1",
		AgentID: "1",
		EnvID:   w.Env,
		Seen:    start.Add(time.Minute),
	}); full != "" {
		t.Errorf("a listed machine cannot ask again: %s", full)
	}

	if all := list.list(view, start.Add(pendingSilence+time.Second), w.Org, w.Env, nil); len(all) != 1 ||
		list.places.Left() != maxPending-1 {
		t.Errorf("after five minutes %d machines are left, and %d places", len(all), list.places.Left())
	}

	list = newWaitingList()
	list.places = limits.NewShares(100)
	first := fill("one", 100, start, unknown)
	second := fill("two", 10, start, unknown)
	if first > 50 || second != 10 {
		t.Errorf("two organizations got %d and %d of 100 places", first, second)
	}
}
