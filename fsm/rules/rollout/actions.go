package rollout

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/drift"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// World is what actions need to know besides the state.
type World struct {
	Driver      func(class string) (orchestrate.DriverInfo, bool)
	AgentBinary orchestrate.FindAgentBinary // nil: agents cannot be upgraded
}

// kind is a kind of action.
type kind struct {
	title      string // with the required fields in braces
	verbs      []string
	run        func(t *target) error
	machine    bool // hosts without an enrolled machine are skipped
	noAgent    bool // it does not wait for the agent, nor for the end of a pause
	driver     bool // it ends when the driver has done its work
	reversible bool // run sets the undo
}

// actionRevert carries out the undo that each host has in the replaced rollout. Only Revert creates it.
const actionRevert = "revert"

func kinds() map[string]kind {
	plain := func(title string, f func(tx *state.Tx, orgID, hostID string) error) kind {
		return kind{title: title, noAgent: true, run: func(t *target) error {
			if _, ok := state.Get[model.InstanceRow](t.tx, t.host.ID); !ok {
				return errNoMachine
			}
			return f(t.tx, t.host.OrgID, t.host.ID)
		}}
	}
	lock := func(title string, locked bool) kind {
		return plain(title, func(tx *state.Tx, orgID, hostID string) error {
			return orchestrate.LockInstance(tx, orgID, hostID, locked)
		})
	}
	return map[string]kind{
		"install":   {title: "Install {application}", run: (*target).install, reversible: true},
		"remove":    {title: "Remove {application}", run: (*target).remove, reversible: true},
		"configure": {title: "Configure the services of {application}", run: (*target).configure, reversible: true},
		"set":       {title: "Set {key}", run: (*target).set, reversible: true},
		"unset":     {title: "Delete setting {key}", run: (*target).set, reversible: true},
		"move":      {title: "Move to {environment}", run: (*target).move, reversible: true},
		"label":     {title: "Label {labels}", run: (*target).label, reversible: true, noAgent: true},
		"reapply":   {title: "Reapply", run: (*target).reapply, machine: true},
		"fix":       {title: "Repair drift", run: (*target).fix, machine: true},
		"waive":     {title: "Waive drift ({reason})", run: (*target).waive, machine: true, noAgent: true},
		"revoke":    {title: "Revoke the waiver", run: (*target).revoke, machine: true, noAgent: true},
		"ask":       {title: "Ask about drift", run: (*target).ask, machine: true, noAgent: true},
		"handler":   {title: "Run handler {handler} of {application}", run: (*target).handler, machine: true},
		"service":   {title: "Service {name} of {application}: {verb}", verbs: []string{"restart", "update", "enable", "disable"}, run: (*target).service, machine: true},
		"package":   {title: "Package {name} of {application}: {verb}", verbs: []string{"install", "update"}, run: (*target).installPackage, machine: true},
		"upgrade":   {title: "Upgrade the agent", run: (*target).upgrade, machine: true},
		"power":     {title: "Power: {verb}", verbs: []string{"start", "stop", "off", "reboot", "pause", "resume"}, run: (*target).power, machine: true, noAgent: true, driver: true},
		"provision": {title: "Provision", run: (*target).provision, noAgent: true, driver: true},
		"pause":     {title: "Pause for {for}", run: (*target).pause, noAgent: true},
		"resume":    {title: "End the pause", run: (*target).resume, noAgent: true},
		"delete":    {title: "Delete the host", run: (*target).deleteHost, noAgent: true},
		"destroy":   plain("Destroy the machine", orchestrate.Destroy),
		"forget":    plain("Forget the machine", orchestrate.DeleteInstance),
		"lock":      lock("Lock the machine", true),
		"unlock":    lock("Unlock the machine", false),
	}
}

// kindOf returns the kind of a rollout's action, or the zero value.
func kindOf(ro *model.RolloutRow) kind {
	if ro.Action == nil {
		return kind{}
	}
	return kinds()[ro.Action.Action]
}

// skip is the error of an action that has nothing to do on a host.
type skip string

// Error returns the reason.
func (s skip) Error() string { return string(s) }

const errNoMachine = skip("it has no machine with an agent")

func isSkip(err error) bool { return errors.As(err, new(skip)) }

// target is an action on one host.
type target struct {
	model.HostAction
	tx    *state.Tx
	world World
	host  *model.HostRow
	undo  *model.HostAction
}

// carryOut does the action of a rollout on a host, and returns the action that undoes it. After an error nothing is written.
func (w World) carryOut(tx *state.Tx, ro *model.RolloutRow, hostID string) (*model.HostAction, error) {
	h, err := lookup.ByID[model.HostRow](tx, ro.OrgID, hostID)
	if err != nil {
		return nil, skip("the host was deleted")
	}
	t := &target{HostAction: *ro.Action, tx: tx, world: w, host: h}
	if t.Action == actionRevert {
		old, ok := state.Get[model.RolloutHostRow](tx, model.RolloutHostKey(model.RolloutKey(ro.OrgID, ro.Replaces), hostID))
		if !ok || old.Undo == nil {
			return nil, skip("there is nothing to revert")
		}
		t.HostAction = *old.Undo
		if of, ok := state.Get[model.RolloutRow](tx, old.Rollout); ok && !t.stillHas(of.Action) {
			return nil, skip("it was edited again")
		}
	}
	k := kinds()[t.Action]
	if k.machine && !hasMachine(tx, hostID) {
		return nil, errNoMachine
	}
	if t.Application != "" && t.Action != "install" && !t.has(t.Application) {
		return nil, skip("the application is not installed")
	}
	err = tx.Atomic(func() error {
		if err := k.run(t); err != nil {
			return err
		}
		return orchestrate.CatchUp(tx, hostID) // a large change was left to a deferred plan
	})
	if err != nil {
		return nil, err
	}
	return t.undo, nil
}

// stillHas reports whether the host has what an action wrote, so that undoing it overwrites no later edit.
func (t *target) stillHas(a *model.HostAction) bool {
	if a.Application != "" && !t.has(a.Application) {
		return a.Action == "remove"
	}
	switch a.Action {
	case "set", "unset":
		now, exists := state.Get[model.SettingRow](t.tx, model.SettingKey(t.owner().ID, a.Key))
		if !exists || a.Action == "unset" {
			return !exists && a.Action == "unset"
		}
		return bytes.Equal(model.ToJSON(now.Value), model.ToJSON(a.Value))
	case "configure":
		return slices.EqualFunc(t.context().Services, a.Services, func(x, y model.ServiceSwitch) bool { return reflect.DeepEqual(x, y) })
	case "move":
		return environmentName(t.tx, t.host.EnvID()) == a.Environment
	case "label":
		for key, value := range a.Labels {
			if now, ok := t.host.Labels[key]; ok != (value != nil) || ok && now != *value {
				return false
			}
		}
	}
	return true
}

// owner returns the owner of the action's setting.
func (t *target) owner() model.Owner {
	if t.Application != "" {
		return lookup.OwnerOf(t.context())
	}
	return lookup.OwnerOf(t.host)
}

func hasMachine(r state.Reader, hostID string) bool {
	i, ok := state.Get[model.InstanceRow](r, hostID)
	return ok && !i.Provisioning
}

func (t *target) has(application string) bool {
	_, _, err := lookup.ContextByName(t.tx, t.host.OrgID, t.host.ID, application)
	return err == nil
}

// context returns the action's application on the host, which carryOut has checked.
func (t *target) context() *model.ContextRow {
	ctx, _, _ := lookup.ContextByName(t.tx, t.host.OrgID, t.host.ID, t.Application)
	return ctx
}

func (t *target) install() error {
	if t.has(t.Application) {
		return skip("the application is installed already")
	}
	t.undo = &model.HostAction{Action: "remove", Application: t.Application}
	doc := model.ApplicationContext{Application: t.Application, Settings: t.Settings, Services: t.Services}
	_, err := orchestrate.InstallApplication(t.tx, t.host.OrgID, t.host.ID, doc)
	return err
}

func (t *target) remove() error {
	ctx := t.context()
	t.undo = &model.HostAction{Action: "install", Application: t.Application, Services: ctx.Services, Settings: lookup.OwnSettings(t.tx, lookup.OwnerOf(ctx))}
	return orchestrate.UninstallApplication(t.tx, t.host.OrgID, t.host.ID, t.Application, orchestrate.Trigger{Handlers: true, Purge: t.Purge})
}

func (t *target) configure() error {
	t.undo = &model.HostAction{Action: "configure", Application: t.Application, Services: t.context().Services}
	patch := model.ToJSON(map[string]any{"services": append([]model.ServiceSwitch{}, t.Services...)})
	_, err := orchestrate.UpdateContext(t.tx, t.host.OrgID, t.host.ID, t.Application, patch, orchestrate.Trigger{Handlers: true})
	return err
}

// set writes or deletes a setting of the host, or of its application. An undo has the whole earlier setting instead of a value.
func (t *target) set() error {
	owner, trigger := t.owner(), orchestrate.Trigger{Handlers: true}
	doc := model.Setting{Key: t.Key, Value: t.Value}
	t.undo = &model.HostAction{Action: "unset", Application: t.Application, Key: t.Key}
	old, exists := state.Get[model.SettingRow](t.tx, model.SettingKey(owner.ID, t.Key))
	if exists {
		doc.Schema = old.Schema
		t.undo.Action, t.undo.Settings = "set", []model.Setting{lookup.SettingDoc(old)}
	}
	switch {
	case t.Action == "unset" && !exists:
		return skip("the host has no such setting of its own")
	case t.Action == "unset":
		return orchestrate.DeleteSetting(t.tx, owner, t.Key, trigger)
	case len(t.Value) == 0:
		doc = t.Settings[0]
	}
	return orchestrate.BulkSettings(t.tx, owner, []model.Setting{doc}, true, trigger)
}

func (t *target) move() error {
	from := environmentName(t.tx, t.host.EnvID())
	if from == t.Environment {
		return skip("it is in that environment already")
	}
	t.undo = &model.HostAction{Action: "move", Environment: from}
	return t.update("environment", t.Environment)
}

func (t *target) label() error {
	labels := model.Labels{}
	maps.Copy(labels, t.host.Labels)
	t.undo = &model.HostAction{Action: "label", Labels: map[string]*string{}}
	for key, value := range t.Labels {
		t.undo.Labels[key] = nil
		if old, ok := labels[key]; ok {
			t.undo.Labels[key] = &old
		}
		delete(labels, key)
		if value != nil {
			labels[key] = *value
		}
	}
	if maps.Equal(labels, t.host.Labels) {
		return skip("it has these labels already")
	}
	return t.update("labels", labels)
}

func (t *target) update(field string, value any) error {
	_, err := orchestrate.UpdateHost(t.tx, t.host.OrgID, t.host.ID, model.ToJSON(map[string]any{field: value}))
	return err
}

// queued turns the result of a write without a change into a skip.
func queued(c *model.Change, err error) error {
	if err == nil && c == nil {
		return skip("there is nothing to do")
	}
	return err
}

func (t *target) reapply() error {
	if t.Resource == "" {
		return queued(orchestrate.Rebuild(t.tx, t.host.OrgID, t.host.ID))
	}
	origin, err := orchestrate.ParseResource(t.Resource)
	if err != nil {
		return err
	}
	return queued(orchestrate.ApplyResources(t.tx, t.host, []model.Origin{origin}))
}

func (t *target) fix() error { return queued(orchestrate.FixDrift(t.tx, t.host, t.Resource)) }

func (t *target) waive() error {
	_, err := drift.Waive(t.tx, t.host, t.HostAction)
	return skipNotFound(err, "the resource has not drifted")
}

func (t *target) revoke() error {
	_, err := drift.Revoke(t.tx, t.host, t.Resource)
	return skipNotFound(err, "the resource has no waiver")
}

func (t *target) ask() error {
	_, err := drift.Ask(t.tx, t.host, t.HostAction)
	return skipNotFound(err, "the resource has not drifted")
}

func skipNotFound(err error, why skip) error {
	if model.CodeOf(err) == model.NotFound {
		return why
	}
	return err
}

func (t *target) handler() error {
	return queued(orchestrate.RunHandler(t.tx, t.host.OrgID, t.host.ID, t.Application, t.Handler))
}

func (t *target) service() error {
	return queued(orchestrate.RunServiceAction(t.tx, t.host.OrgID, t.host.ID, t.Application, t.Name, t.Verb))
}

func (t *target) installPackage() error {
	return queued(orchestrate.RunPackageAction(t.tx, t.host.OrgID, t.host.ID, t.Application, t.Name, t.Verb, t.Release))
}

func (t *target) upgrade() error {
	trial, err := time.ParseDuration(cmp.Or(t.For, "2m"))
	if err != nil || trial < time.Second || trial > time.Hour {
		return model.Errorf(model.Invalid, "for is %.40q: give the length of the new agent's trial, from 1s to 1h", t.For)
	}
	if t.world.AgentBinary == nil {
		return model.Errorf(model.Conflict, "this server has no binaries of the agent")
	}
	return queued(orchestrate.UpgradeAgent(t.tx, t.host.OrgID, t.host.ID, trial, t.world.AgentBinary))
}

func (t *target) power() error {
	done := map[model.InstanceState][]string{
		model.InstanceRunning: {"start", "resume"}, model.InstanceStopped: {"stop", "off"}, model.InstancePaused: {"pause"},
	}
	if i, ok := state.Get[model.InstanceRow](t.tx, t.host.ID); ok && slices.Contains(done[i.State], t.Verb) {
		return skip("its machine is " + strings.ToLower(string(i.State)) + " already")
	}
	return orchestrate.Power(t.tx, t.host.OrgID, t.host.ID, model.MachineAction(t.Verb), t.world.Driver)
}

func (t *target) provision() error {
	if i, ok := state.Get[model.InstanceRow](t.tx, t.host.ID); ok && i.State != model.InstanceError {
		return skip("it has a machine already")
	}
	return orchestrate.Provision(t.tx, t.host.OrgID, t.host.ID, t.world.Driver)
}

func (t *target) pause() error {
	return orchestrate.PauseHost(t.tx, t.host.OrgID, t.host.ID, t.For, t.Reason)
}

func (t *target) resume() error {
	if t.host.Pause == nil {
		return skip("it is not paused")
	}
	return orchestrate.ResumeHost(t.tx, t.host.OrgID, t.host.ID)
}

func (t *target) deleteHost() error { return orchestrate.DeleteHost(t.tx, t.host.OrgID, t.host.ID) }
