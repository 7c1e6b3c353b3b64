package rollout_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/rollout"
	"github.com/muster-hq/muster/core/coretest"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// The model follows values. Each write has a value of its own, and each file consists of values, so a file shows which
// writes reach a machine, in whatever change. The promises are:
//
//   - No host runs a value that was replaced before its turn (checkCurrent, checkDescriptions).
//   - A value reaches no more hosts at once than the waves of its write allow, and a paused rollout sends nothing
//     (checkWaves).
//   - Each machine has its description, or its status says why not (checkStatus). Every rollout can be brought to an
//     end (finish).

const (
	machines     = 4 // as many further hosts have no machine
	linkToTarget = "organizations/Demo/environments/Default/hosts/h00/settings/target"
	modelApp     = `{"name": "web", "services": [{"name": "nginx", "enabled": true}],
		"files": [{"name": "one", "path": "/one"}, {"name": "two", "path": "/two"}],
		"parameters": [{"name": "a", "key": "a", "value": "a0"}, {"name": "b", "key": "b", "value": "b0"}, {"name": "c", "key": "c", "value": "c0"}]}`
)

func templates() map[string]string { return map[string]string{"one": "${a} ${b} ${c}", "two": "${b}"} }

// slot is a setting of a host.
type slot struct{ host, key string }

// limit says how many hosts may get a value at once.
type limit struct {
	hosts   int
	rollout string // id of the rollout that delivers the value
}

// promises is the part of the model that a restore takes back.
type promises struct {
	rollouts []string         // ids, the oldest first
	paused   map[string]bool  // by id
	limits   map[string]limit // by value
	waiting  map[slot]string  // the last value that a request has written, until it is in the desired state
	replaced map[slot]bool    // hosts and the values that must never enter their description
	ran      map[slot]string  // by host and id of a run: the last command that has succeeded
}

func (p promises) clone() promises {
	return promises{
		slices.Clone(p.rollouts), maps.Clone(p.paused), maps.Clone(p.limits), maps.Clone(p.waiting),
		maps.Clone(p.replaced), maps.Clone(p.ran),
	}
}

// machine is what an agent has done.
type machine struct {
	files   map[string]string // by path
	had     map[string]bool   // values
	journal []agents.HeldOrder
	order   *model.Change // that it works on, or nil
	brings  []string      // the values that this order brings within a wave
}

// turn is the moment from which a change waited for nothing but its agent.
type turn struct {
	described []string // values
	planning  bool     // a correction replaces changes only once it is planned
}

// fleet is a site with its model.
type fleet struct {
	*coretest.Site
	promises
	everyHost []string
	machines  map[string]*machine
	offline   map[string]bool
	due       map[string]turn // by id of the change
	late      map[string]bool // changes that could not be sent in their turn, so that their wave may have gone on
	writes    []slot          // of the request that is being made
	decided   *state.View     // the state before the previous move
	snapshot  []byte
	saved     promises
	gating    gating
	log       []string

	rendered   map[string]map[string]string // descriptions, by host
	renderedAt state.Position
}

func newFleet(t *testing.T) *fleet {
	t.Helper()
	w := coretest.New(t)
	app := w.App(modelApp)
	for file, template := range templates() {
		w.Content(app, file, template)
	}

	f := &fleet{
		Site:     w.EnrollHosts(machines),
		machines: map[string]*machine{},
		offline:  map[string]bool{},
		due:      map[string]turn{},
		late:     map[string]bool{},
	}

	f.promises = promises{
		paused:   map[string]bool{},
		limits:   map[string]limit{},
		waiting:  map[slot]string{},
		replaced: map[slot]bool{},
		ran:      map[slot]string{},
	}

	f.Set(f.Owner(model.LevelHost, f.IDs["h00"]), coretest.PlainSetting("target", `"target0"`))
	f.Set(f.Owner(model.LevelEnvironment, f.Env), model.Setting{Key: "c", Link: linkToTarget})
	f.Settle()
	for _, name := range f.Names {
		f.Connected(name, true)
		f.machines[name] = &machine{files: f.description(name), had: map[string]bool{}}
		for _, value := range valuesOf(f.description(name)) {
			f.machines[name].had[value] = true
		}

		f.Do(func(tx *state.Tx) error {
			h, err := orchestrate.CreateHost(tx, f.Org, f.Env, model.Host{Name: name + "x"})
			if err == nil {
				f.IDs[h.Name] = h.ID
			}

			return err
		})

		f.everyHost = append(f.everyHost, name, name+"x")
	}

	f.decided = f.DB.Local()
	return f
}

func (f *fleet) logf(format string, args ...any) { f.log = append(f.log, fmt.Sprintf(format, args...)) }

func (f *fleet) nameOf(id string) string { return fmt.Sprint("R", slices.Index(f.rollouts, id)+1) }

// description returns the files that a host should have, by path.
func (f *fleet) description(host string) map[string]string {
	// Rendering would otherwise take almost half of the test's time.
	if at := f.DB.Local().Position(); f.rendered == nil || f.renderedAt != at {
		f.rendered = map[string]map[string]string{}
		f.renderedAt = at
	}

	if f.rendered[host] == nil {
		f.rendered[host] = map[string]string{}
		for file := range templates() {
			f.rendered[host]["/"+file] = f.Rendered(f.IDs[host], "web", file)
		}
	}

	return maps.Clone(f.rendered[host])
}

func valuesOf(files map[string]string) []string {
	return strings.Fields(strings.Join(slices.Collect(maps.Values(files)), " "))
}

// do makes a move, and checks the promises that hold at all times.
func (f *fleet) do(m move) error {
	before := f.DB.Local()
	decided := f.decided
	f.gating.current = m
	if err := m.op.run(f, m); err != nil {
		return err
	}

	f.writes = nil
	if f.decided == decided {
		f.decided = before
	}

	return f.check()
}

func (f *fleet) check() error {
	for _, host := range f.Names {
		f.noteTurns(host)
		files := f.description(host)
		if err := f.checkDescriptions(host); err != nil {
			return err
		}

		if err := f.checkStatus(host, files); err != nil {
			return err
		}
	}

	return f.checkBeginnings()
}

// try runs a transaction that the rules may refuse.
func (f *fleet) try(what string, write coretest.Write) (accepted bool, err error) {
	err = f.Try(f.throughGates(write))
	if code := model.CodeOf(err); code == model.Conflict || code == model.Invalid || code == model.Unavailable {
		f.logf("%s: refused: %v", what, err)
		return false, nil
	}

	f.logf("%s", what)
	return err == nil, err
}

// request makes a write that may begin a rollout, and adds its promises to the model. value is what it writes, or "".
func (f *fleet) request(what, value string, w waves, write func(*state.Tx) (id string, err error)) error {
	id := ""
	what = fmt.Sprintf("R%d: %s %s", len(f.rollouts)+1, what, model.ToJSON(w))
	before := map[string][]string{}
	for _, host := range f.Names {
		before[host] = valuesOf(f.description(host))
	}

	accepted, err := f.try(what, func(tx *state.Tx) (err error) {
		id, err = write(tx)
		return err
	})

	if !accepted {
		return err
	}

	if _, begun := state.Get[model.RolloutRow](f.DB.Local(), model.RolloutKey(f.Org, id)); begun {
		f.rollouts = append(f.rollouts, id)
	}

	for _, host := range f.Names { // a revert or a link brings an older value in its own waves
		for _, v := range valuesOf(f.description(host)) {
			if !slices.Contains(before[host], v) {
				delete(f.limits, v)
			}
		}
	}

	if value != "" && w.Batch != "" {
		f.limits[value] = limit{w.Size(machines), id}
	}

	for _, s := range f.writes {
		if old := f.waiting[s]; old != "" && f.ownSetting(s) != old {
			f.replaced[slot{s.host, old}] = true
		}

		f.waiting[s] = value
	}

	return f.checkApproval(before, id)
}

func (f *fleet) ownSetting(s slot) string {
	if row, ok := state.Get[model.SettingRow](f.DB.Local(), model.SettingKey(f.IDs[s.host], s.key)); ok {
		return strings.Trim(string(row.Value), `"`)
	}

	return ""
}

// checkDescriptions checks that no action has written a value on a host after a later request.
func (f *fleet) checkDescriptions(host string) error {
	for _, key := range []string{"a", "b", "target"} {
		s := slot{host, key}
		value := f.ownSetting(s)
		if f.replaced[slot{host, value}] {
			return fmt.Errorf("%s has the setting %s=%s, which was replaced before its turn", host, key, value)
		}

		if f.waiting[s] == value {
			delete(f.waiting, s)
		}
	}

	return nil
}

// noteTurns records for which changes of a host the turn has come, and which miss it.
func (f *fleet) noteTurns(host string) {
	view := f.DB.Local()
	waits := f.offline[host]
	for _, c := range agents.ByNumber(state.List[model.Change](view, model.OpenChangesOf(f.IDs[host]))) {
		waits = waits || (c.Order == "" && agents.WithheldReason(view, c) != "")
		if _, known := f.due[c.ID]; !known && !waits {
			f.due[c.ID] = turn{valuesOf(f.description(host)), delivery.HasDeferredPlans(view)}
		}

		f.late[c.ID] = f.late[c.ID] || (waits && !c.Held)
	}
}

// send gives the agent of a host its next order, if one is due.
func (f *fleet) send(host string) error {
	m := f.machines[host]
	view := f.DB.Local()
	a, _ := state.Get[model.Agent](view, host)
	if m.order != nil || f.offline[host] || !agents.MaySend(view, a) {
		return nil
	}

	o := f.Order(a.HostID, model.NewID())
	if o == nil && agents.MaySend(f.DB.Local(), a) {
		return fmt.Errorf("%s gets no order, although it has none", host)
	}

	if o == nil { // a deferred plan has withdrawn or held the change
		return nil
	}

	return f.receive(host, o)
}

// receiveTurns gives the agents the orders that the Runner has created in their hosts' turns.
func (f *fleet) receiveTurns() error {
	for _, host := range f.Names {
		o, ok := state.Find[model.Order](f.DB.Local(), model.OpenOrderOf(f.IDs[host]))
		if !ok || slices.ContainsFunc(f.machines[host].journal, func(held agents.HeldOrder) bool { return held.ID == o.ID }) {
			continue
		}

		if err := f.receive(host, o); err != nil {
			return err
		}
	}

	return nil
}

// receive starts an order on a machine, and checks what it brings.
func (f *fleet) receive(host string, o *model.Order) error {
	m := f.machines[host]
	view := f.DB.Local()
	m.order = f.Row(&model.Change{ID: o.ChangeID})
	m.journal = append(m.journal, agents.HeldOrder{
		ID:           o.ID,
		ChangeID:     o.ChangeID,
		ChangeNum:    m.order.OrderNum,
		ChangeDigest: m.order.Digest(),
		Epoch:        o.Epoch,
		Sequence:     o.Sequence,
		Issued:       o.Issued,
		Expires:      o.Expires,
		Total:        len(m.order.Tasks),
	})

	files := map[string]string{}
	for _, task := range m.order.Tasks {
		if content, ok := state.Content(view, f.Org, task.Content); ok && task.Content != "" {
			files[task.Resource] = string(content)
		}
	}

	id := strings.TrimPrefix(m.order.Rollout, f.Org+"/")
	f.logf("%s is sent %v by %s", host, files, f.nameOf(id))
	if err := f.checkCurrent(host, files); err != nil {
		return err
	}

	if err := f.checkWaves(host, id, valuesOf(files)); err != nil {
		return err
	}

	maps.Copy(m.files, files)
	for _, value := range valuesOf(files) {
		m.had[value] = true
	}

	return nil
}

// checkCurrent checks that each value that is new to a machine was in its desired state when its turn came.
func (f *fleet) checkCurrent(host string, files map[string]string) error {
	f.noteTurns(host)
	m := f.machines[host]
	at := f.due[m.order.ID]

	// A configuration change is planned again until it is sent.
	at.described = slices.Concat(at.described, valuesOf(f.description(host)))
	for _, value := range valuesOf(files) {
		if !m.had[value] && !at.planning && !slices.Contains(at.described, value) {
			return fmt.Errorf("%s runs %s, which was replaced before its turn", host, value)
		}
	}

	return nil
}

// checkWaves checks that the order of a host keeps the limits of all values that it brings.
func (f *fleet) checkWaves(host, rolloutID string, values []string) error {
	m := f.machines[host]
	if f.paused[rolloutID] {
		return fmt.Errorf("%s gets a change of %s, which is paused", host, f.nameOf(rolloutID))
	}

	// Its writer has chosen the host.
	alone := len(state.Keys[model.RolloutHostRow](f.DB.Local(), model.ObjectsOf(m.order.Rollout))) == 1
	if alone || f.late[m.order.ID] {
		return nil
	}

	m.brings = slices.DeleteFunc(values, func(v string) bool { return m.had[v] })
	for _, value := range m.brings {
		var together []string
		for _, other := range f.Names {
			if slices.Contains(f.machines[other].brings, value) {
				together = append(together, other)
			}
		}

		limit, isLimited := f.limits[value]
		if isLimited && len(together) > limit.hosts && !f.isLifted(limit, m.order) {
			return fmt.Errorf("%v get %s at once, but its waves allow %d", together, value, limit.hosts)
		}
	}

	return nil
}

// isLifted reports whether a change may bring a value in the waves of a later rollout. That is allowed if the later one
// reverts an action that was overriding the value in the host's turn, or edits the application of a released value.
func (f *fleet) isLifted(l limit, c *model.Change) bool {
	view := f.DB.Local()
	own, ok := state.Get[model.RolloutRow](view, model.RolloutKey(f.Org, l.rollout))
	for ok && own.ReplacedBy != "" {
		own = f.Rollout(own.ReplacedBy)
	}

	isDue := ok && rollout.StateOf(view, f.Org, own.ID).Open()
	if isDue {
		row, isListed := state.Get[model.RolloutHostRow](view, model.RolloutHostKey(own.Key(), c.HostID))
		isDue = !isListed || row.State != model.RolloutSkipped
	}

	isReleasedEdit := ok && editsApplication(own) && !own.Unreleased
	return slices.ContainsFunc(c.Rollouts(), func(key string) bool {
		later, exists := state.Get[model.RolloutRow](view, key)
		if !exists {
			return false
		}

		if later.Reverts && later.Action != nil {
			return !isDue
		}

		return isReleasedEdit && editsApplication(later) && later.Created.After(own.Created)
	})
}

func editsApplication(ro *model.RolloutRow) bool { return ro.Edit != nil && ro.Edit.Applications }

// reply ends the order of a host. Its last task fails if the machine has a broken value.
func (f *fleet) reply(host string) {
	m := f.machines[host]
	if m.order == nil {
		return
	}

	held := &m.journal[len(m.journal)-1]
	for i := range m.order.Tasks {
		held.Steps = append(held.Steps, agents.StepOutcome{Step: i, OK: true, Changed: true})
	}

	last := &held.Steps[len(held.Steps)-1]
	if strings.Contains(fmt.Sprint(m.files), "broken") {
		last.OK = false
		last.Error = "nginx does not start"
	}

	f.logf("%s has finished (ok: %t)", host, last.OK)
	held.Done = true
	m.order = nil
	m.brings = nil
	f.Reply(host, held.ID, held.Steps...)
}

// reportSync tells the restored cluster what the agent of a host has done.
func (f *fleet) reportSync(host string) {
	m := f.machines[host]
	view := f.DB.Local()
	a, _ := state.Get[model.Agent](view, host)
	s := agents.SyncState{Epoch: view.Epoch(), Above: agents.KnownUpTo(view, a), Journal: "J", Complete: true}
	s.Highest = s.Above
	m.brings = nil
	for _, held := range m.journal {
		if held.Sequence > s.Above {
			s.Orders = append(s.Orders, held)
			s.Highest = held.Sequence
		}
	}

	for more := true; more; {
		f.Do(func(tx *state.Tx) (err error) {
			more, err = agents.RecordSyncState(tx, host, s)
			return err
		})
	}
}

// checkStatus checks that a machine has its description, or that the status of its host says why not.
func (f *fleet) checkStatus(host string, described map[string]string) error {
	if has := f.machines[host].files; !maps.Equal(has, described) {
		if doc := f.HostDoc(f.IDs[host]); doc.Sync == model.InSync || doc.Sync == model.SyncUnknown || doc.Reason == "" {
			return fmt.Errorf("%s has %v instead of %v, but is %s (%s)", host, has, described, doc.Sync, doc.Reason)
		}
	}

	return nil
}

// maxRounds is how long finish waits for the rollouts. Each one may stop, and need several rounds, on every machine.
const maxRounds = 10 * sequenceLength * machines

// finish brings all hosts back, and resumes the rollouts until all have ended.
func (f *fleet) finish() error {
	f.logf("all hosts come back, and all rollouts are resumed")
	for _, host := range f.Names {
		f.offline[host] = false
		f.SetOnline(host, true)
	}

	f.Advance(8 * 24 * time.Hour)
	if f.gates().Windows != nil && f.DB.Now().UTC().Hour() >= 12 {
		f.Advance(12 * time.Hour)
	}

	var open []*model.RolloutRow
	for range maxRounds {
		index := f.DB.Local().Index()
		if err := errors.Join(f.runDuties(), f.work(move{})); err != nil {
			return err
		}

		if f.DB.Local().Index() != index {
			continue
		}

		if err := f.check(); err != nil {
			return err
		}

		open = rollout.ListOpen(f.DB.Local())
		if len(open) == 0 {
			return errors.Join(f.checkNothingWaits(), f.checkRunsComplete())
		}

		verb := ""
		i := slices.IndexFunc(open, func(ro *model.RolloutRow) bool {
			// Revisions that have failed on every host are never released.
			verb = rollout.VerbResume
			if ro.Reason == "no host has succeeded" {
				verb = rollout.VerbCancel
			}

			return f.Try(f.Control(ro.ID, verb)) == nil
		})

		if i < 0 {
			break
		}

		f.logf("%s %s", verb, f.nameOf(open[i].ID))
		f.paused[open[i].ID] = false
	}

	var states []string
	for _, ro := range open {
		states = append(states, fmt.Sprintf("%s %s", f.nameOf(ro.ID), model.ToJSON(f.Viewer().Hosts(ro, ""))))
	}

	return fmt.Errorf("rollouts never end: %s", strings.Join(states, "\n"))
}

// checkNothingWaits checks that no change has outlived its rollout.
func (f *fleet) checkNothingWaits() error {
	view := f.DB.Local()
	for _, host := range f.Names {
		if c := agents.FirstOpen(view, f.IDs[host]); c != nil {
			return fmt.Errorf("%s waits for ever with %q: %s", host, c.Description, agents.WithheldReason(view, c))
		}
	}

	return nil
}
