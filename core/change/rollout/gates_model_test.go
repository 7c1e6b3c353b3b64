package rollout_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/gate"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The promises of gates are:
//
//   - Without approval, the requests of an hour change no more machines than the gate allows (checkApproval).
//   - A host begins only in the window, and only while fewer hosts than the cap are at work (checkBeginnings).

// morning is the window. The clock of a fleet with gates stays near 06:00 or 18:00.
const morning = "00:00-12:00"

// gating is the part of the model for gates.
type gating struct {
	current  move
	stored   []move // that wait for approval
	approved bool   // the current move
	counted  map[string]bool
	busy     map[string]bool // hosts with a change that is not held
	placed   map[string]bool // hosts that have been at work, and whose turn has not ended since
	epoch    uint64          // of busy and counted
}

// withGates returns a sequence with moves of gates inserted between the moves of another sequence.
func withGates(seed uint64, moves []move) (all []move) {
	random := rand.New(rand.NewPCG(seed, 1))
	ops := []*operation{
		{run: (*fleet).setGates},
		{run: (*fleet).passHalfDay},
		{run: (*fleet).approve},
		{run: (*fleet).approve},
	}

	for i, m := range moves {
		if i == 0 {
			all = append(all, move{op: ops[0], number: random.IntN(1000)})
		} else if random.IntN(3) == 0 {
			all = append(all, move{op: ops[random.IntN(len(ops))], number: random.IntN(1000)})
		}

		all = append(all, m)
	}

	return all
}

func (f *fleet) gates() model.Gates { return delivery.GatesOf(f.DB.Local(), f.Org)[f.Env] }

func (f *fleet) setGates(m move) error {
	if err := f.runDuties(); err != nil { // writes from before the gates are planned without them
		return err
	}

	if now := f.DB.Now().UTC(); now.Hour()%12 != 6 || now.Minute() > 30 {
		f.Advance(now.Truncate(24 * time.Hour).Add(30 * time.Hour).Sub(now))
		f.gating.counted = nil
	}

	g := model.Gates{
		ApprovalAbove: []*int{nil, new(0), new(2)}[m.number%3],
		MaxHosts:      []string{"", "1", "25%"}[m.number/3%3],
		Windows:       [][]string{nil, {morning}}[m.number/9%2],
	}

	f.logf("the gates are: %s", g)
	return f.Try(func(tx *state.Tx) error {
		return coretest.Err(orchestrate.UpdateEnvironment(tx, f.Org, f.Env, model.ToJSON(map[string]any{"gates": g})))
	})
}

func (f *fleet) passHalfDay(move) error {
	f.Advance(12 * time.Hour)
	f.gating.counted = nil
	f.decided = f.DB.Local().WithTime(f.DB.Now().Add(-12 * time.Hour))
	f.logf("it is %d o'clock", f.DB.Now().UTC().Hour())
	return nil
}

// approve makes the oldest request that waits.
func (f *fleet) approve(move) error {
	if len(f.gating.stored) == 0 {
		return nil
	}

	m := f.gating.stored[0]
	f.logf("approve the next request")
	f.gating.stored = f.gating.stored[1:]
	f.gating.approved = true
	defer func() { f.gating.approved = false }()
	return m.op.run(f, m)
}

// throughGates returns a write that passes the gates, as in the API.
func (f *fleet) throughGates(write coretest.Write) coretest.Write {
	req := gate.Request{OrgID: f.Org, Actor: model.Actor{UserID: "ann"}}
	if f.gating.approved {
		req.ApproverID = "bob"
	}

	return func(tx *state.Tx) error {
		if err := write(tx); err != nil {
			return err
		}

		v, err := gate.Examine(tx, req)
		if err == nil && v.Holds() {
			if !slices.Contains(f.gating.stored, f.gating.current) { // a transaction may run again
				f.gating.stored = append(f.gating.stored, f.gating.current)
			}

			return model.Errorf(model.Conflict, "%s", v.Reasons)
		}

		if err != nil {
			return err
		}

		return gate.Clear(tx, req, v, "")
	}
}

// checkApproval counts the machines whose description an accepted request has changed, or that its rollout has
// selected.
func (f *fleet) checkApproval(before map[string][]string, rolloutID string) error {
	limit := f.gates().ApprovalAbove
	if limit == nil || f.gating.approved {
		return nil
	}

	changed := map[string]bool{}
	ro, begun := state.Get[model.RolloutRow](f.DB.Local(), model.RolloutKey(f.Org, rolloutID))
	reverts := begun && ro.Reverts // on a host that the edit has not reached, it only cancels
	for _, host := range f.Names {
		if !reverts && !slices.Equal(slices.Sorted(slices.Values(before[host])),
			slices.Sorted(slices.Values(valuesOf(f.description(host))))) {
			changed[host] = true
		}
	}

	if reverts || (begun && ro.Action != nil) {
		for _, h := range f.Viewer().Hosts(ro, "") {
			if slices.Contains(f.Names, h.Host) {
				changed[h.Host] = true
			}
		}
	}

	if len(changed) == 0 {
		return nil
	}

	maps.Copy(changed, f.gating.counted)
	f.gating.counted = changed
	if len(changed) > *limit {
		return fmt.Errorf("%v are changed without approval, but the gate allows %d",
			slices.Sorted(maps.Keys(changed)), *limit)
	}

	return nil
}

// checkBeginnings checks the hosts that have begun since the last call.
func (f *fleet) checkBeginnings() error {
	view := f.DB.Local()
	g := f.gates()
	old := f.gating.busy
	f.gating.busy = map[string]bool{}
	for _, host := range f.Names {
		if slices.ContainsFunc(state.List[model.Change](view, model.OpenChangesOf(f.IDs[host])),
			func(c *model.Change) bool { return !c.Held }) {
			f.gating.busy[host] = true
		}
	}

	// A change that moves to another rollout is held again, but its host keeps its place.
	placed := f.gating.placed
	f.gating.placed = maps.Clone(f.gating.busy)
	for _, row := range state.List[model.RolloutHostRow](view, model.RunningIn(f.Env)) {
		f.gating.placed[row.Name] = f.gating.placed[row.Name] || placed[row.Name]
	}

	if f.gating.epoch != view.Epoch() {
		f.gating.epoch = view.Epoch()
		f.gating.counted = nil
		return nil
	}

	for host := range f.gating.busy {
		switch most := map[string]int{"1": 1, "25%": 2}[g.MaxHosts]; {
		case old[host]:
		case g.Windows != nil && view.Now().UTC().Hour() >= 12:
			return fmt.Errorf("%s begins outside the window", host)
		case most > 0 && !placed[host] && len(f.gating.busy) > most:
			return fmt.Errorf("%v are at work, but the cap is %d", slices.Sorted(maps.Keys(f.gating.busy)), most)
		}
	}

	return nil
}
