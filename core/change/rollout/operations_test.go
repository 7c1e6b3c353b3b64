package rollout_test

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// operation is something that a user, an agent or the cluster does. run returns an error if a promise is broken.
type operation struct {
	weight int
	always bool // every sequence may have it
	run    func(f *fleet, m move) error
}

// operations returns what random sequences consist of.
func operations() []operation {
	verb := func(verb string) func(*fleet, move) error {
		return func(f *fleet, m move) error { return f.control(m, verb) }
	}
	return []operation{
		{6, true, (*fleet).setInEnvironment},
		{3, false, (*fleet).setOnHost},
		{3, false, (*fleet).setOnSelection},
		{2, false, (*fleet).setLinkTarget},
		{1, false, (*fleet).link},
		{3, false, (*fleet).editTemplate},
		{1, false, (*fleet).reapply},

		{2, false, verb(rollout.VerbPause)},
		{2, false, verb(rollout.VerbResume)},
		{3, false, verb(rollout.VerbCancel)},
		{1, false, verb(rollout.VerbRetry)},
		{2, false, (*fleet).revert},

		{8, true, (*fleet).lead},
		{6, true, (*fleet).work},
		{3, false, func(f *fleet, m move) error { return f.send(f.Names[m.host]) }},
		{2, false, (*fleet).toggleAgent},
		{1, false, (*fleet).toggleWindow},
		{2, false, (*fleet).loseLeader},
		{2, false, (*fleet).saveOrRestore},
	}
}

// value returns the unique value that a move writes.
func (m move) value(prefix string) string {
	if m.broken {
		return prefix + strconv.Itoa(m.number) + "broken"
	}

	return prefix + strconv.Itoa(m.number)
}

// edit commits a write with its rollout.
func (f *fleet) edit(m move, what, value string, write coretest.Write) error {
	if m.deferred {
		what += " (planned later)"
	}

	return f.request(what, value, m.waves, func(tx *state.Tx) (id string, err error) {
		if m.deferred {
			delivery.DeferChanges(tx)
		}

		err = f.InWaves(m.waves, write, &id)(tx)
		return id, err
	})
}

func (f *fleet) setInEnvironment(m move) error {
	value := m.value(m.key)
	return f.edit(m, "set "+m.key+"="+value, value,
		f.PutSetting(f.Owner(model.LevelEnvironment, f.Env), m.key, strconv.Quote(value)))
}

func (f *fleet) setOnHost(m move) error {
	host := f.Names[m.host]
	value := m.value(m.key)
	m.waves = waves{}
	f.writes = []slot{{host, m.key}}
	return f.edit(m, "set "+m.key+"="+value+" on "+host, value,
		f.PutSetting(f.Owner(model.LevelHost, f.IDs[host]), m.key, strconv.Quote(value)))
}

// link makes a setting of a host follow the setting target of h00.
func (f *fleet) link(m move) error {
	host := f.Names[m.host]
	m.waves = waves{}
	f.writes = []slot{{host, m.key}}
	return f.edit(m, "link "+m.key+" on "+host, "", func(tx *state.Tx) error {
		link := []model.Setting{{Key: m.key, Link: linkToTarget}}
		return orchestrate.BulkSettings(tx, f.Owner(model.LevelHost, f.IDs[host]), link,
			true, delivery.Trigger{Handlers: true})
	})
}

func (f *fleet) editTemplate(m move) error {
	file := map[string]string{"a": "one", "b": "two"}[m.key]
	value := m.value("t")
	return f.edit(m, "edit file "+file+": "+value, value, func(tx *state.Tx) error {
		return orchestrate.PutFileContent(tx, f.Org, f.AppID, file, []byte(value+" "+templates()[file]))
	})
}

// act begins an action on hosts.
func (f *fleet) act(m move, a model.HostAction, value string, hosts []string) error {
	var rows []*model.HostRow
	for _, name := range hosts {
		rows = append(rows, f.HostRow(f.IDs[name]))
		if a.Key != "" {
			f.writes = append(f.writes, slot{name, a.Key})
		}
	}

	return f.request(fmt.Sprintf("%s %s %s on the selection %v", a.Action, a.Key, value, hosts), value,
		m.waves, func(tx *state.Tx) (string, error) {
			w := m.waves
			w.Canary = f.IDs[w.Canary]
			ro, _, err := f.Runner().World.Start(tx, f.Org, model.ActionRequest{HostAction: a}, rows, w)
			if err != nil {
				return "", err
			}

			return ro.ID, nil
		})
}

func (f *fleet) setOnSelection(m move) error {
	value := m.value(m.key)
	return f.act(m, model.HostAction{Action: "set", Key: m.key, Value: model.ToJSON(value)}, value, f.everyHost)
}

func (f *fleet) setLinkTarget(m move) error {
	value := m.value("target")
	return f.act(m, model.HostAction{Action: "set", Key: "target", Value: model.ToJSON(value)},
		value, f.Names[:1+m.host%2])
}

func (f *fleet) reapply(m move) error {
	return f.act(m, model.HostAction{Action: "reapply"}, "", f.everyHost)
}

// chosen returns the rollout that a move means, or nil.
func (f *fleet) chosen(m move) *model.RolloutRow {
	if len(f.rollouts) == 0 {
		return nil
	}

	return f.Rollout(f.rollouts[max(len(f.rollouts)-1-m.rollout, 0)])
}

func (f *fleet) control(m move, verb string) error {
	ro := f.chosen(m)
	if ro == nil {
		return nil
	}

	accepted, err := f.try(verb+" "+f.nameOf(ro.ID), f.Control(ro.ID, verb))
	if accepted {
		f.paused[ro.ID] = verb == rollout.VerbPause
	}

	// Resuming gives up on the hosts that were paused in the middle of their turn.
	for _, host := range f.Names {
		if accepted && verb == rollout.VerbResume && f.HostRow(f.IDs[host]).Pause != nil {
			f.machines[host].brings = nil
		}
	}

	return err
}

func (f *fleet) revert(m move) error {
	of := f.chosen(m)
	if of == nil {
		return nil
	}

	return f.request("revert "+f.nameOf(of.ID), "", waves{}, func(tx *state.Tx) (string, error) {
		ro, _, err := f.Runner().World.Revert(tx, of, waves{}, func(*model.HostRow, *model.HostAction) error { return nil })
		if err != nil {
			return "", err
		}

		return ro.ID, nil
	})
}

// lead lets the leader's duties work until they wait.
func (f *fleet) lead(move) error {
	f.logf("the leader works")
	return f.runDuties()
}

// runDuties is Site.Lead, with a look at the hosts before each step.
func (f *fleet) runDuties() error {
	for range 1000 {
		for _, host := range f.Names {
			f.noteTurns(host)
		}

		_, more, planErr := delivery.NewPlanner(f.DB).Step(f.T.Context())
		idle, err := f.Runner().Step(f.T.Context(), state.NewWatchSet())
		if err := errors.Join(planErr, err, f.receiveTurns(), f.checkBeginnings()); err != nil {
			return err
		}

		f.decided = f.DB.Local()
		if idle < time.Minute {
			f.Advance(idle)
		} else if !more {
			return nil
		}
	}

	return errors.New("the leader never becomes idle")
}

// failingStore is the store of a leader that decides on an older state, and then loses its leadership.
type failingStore struct {
	delivery.Store
	view      *state.View
	commits   bool   // its last write takes effect
	committed func() // is called after that
}

var errLeaderLost = errors.New("leadership was lost")

func (s failingStore) View(context.Context) (*state.View, error) { return s.view, nil }

func (s failingStore) Update(ctx context.Context, fn func(*state.Tx) error) error {
	if s.commits {
		if err := s.Store.Update(ctx, fn); err != nil {
			return err
		}

		s.committed()
	}

	return errLeaderLost
}

// loseLeader lets a leader take one step, whose result it never learns. The previous move happens between its decision
// and its commit.
func (f *fleet) loseLeader(m move) error {
	f.logf("the leader takes one step and is lost (committed: %t)", !m.broken)
	runner := f.Runner()

	// After an error, the step continues with the next rollout, which may replace what the first has just sent.
	var broken error
	receive := func() { broken = errors.Join(broken, f.receiveTurns()) }
	runner.Store = failingStore{Store: f.DB, view: f.decided, commits: !m.broken, committed: receive}
	if _, err := runner.Step(f.T.Context(), state.NewWatchSet()); err != nil && !errors.Is(err, errLeaderLost) {
		return err
	}

	f.decided = f.DB.Local()
	return broken
}

// work lets each agent finish its order, and then sends all orders and commands that are due.
func (f *fleet) work(move) error {
	for _, host := range f.Names {
		f.reply(host)
	}

	for _, host := range f.Names {
		if err := f.send(host); err != nil {
			return err
		}
	}

	return f.runCommands()
}

func (f *fleet) toggleAgent(m move) error {
	host := f.Names[m.host]
	f.reply(host)
	f.offline[host] = !f.offline[host]
	f.logf("%s is offline: %t", host, f.offline[host])
	f.SetOnline(host, !f.offline[host])
	return nil
}

func (f *fleet) toggleWindow(m move) error {
	h := f.HostRow(f.IDs[f.Names[m.host]])
	f.logf("%s is in a maintenance window: %t", h.Name, h.Pause == nil)
	return f.Try(func(tx *state.Tx) error {
		if h.Pause != nil {
			return orchestrate.ResumeHost(tx, f.Org, h.ID)
		}

		return orchestrate.PauseHost(tx, f.Org, h.ID, "7d", "")
	})
}

// saveOrRestore takes a snapshot, or restores the one that was taken.
func (f *fleet) saveOrRestore(move) error {
	if f.snapshot == nil {
		f.logf("take a snapshot")
		f.snapshot = f.DB.Save(f.T)
		f.saved = f.promises.clone()
		return nil
	}

	f.logf("restore the snapshot")
	f.DB.Restore(f.T, f.snapshot)
	f.snapshot = nil
	f.promises = f.saved
	f.decided = f.DB.Local()
	for _, id := range f.rollouts {
		f.paused[id] = true
	}

	for _, host := range f.Names {
		f.SetOnline(host, !f.offline[host])
		f.reportSync(host)
	}

	return nil
}
