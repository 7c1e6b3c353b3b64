package rollout

import (
	"bytes"
	"cmp"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/change/orchestrate"
	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/agents"
	"github.com/muster-hq/muster/core/host/drift"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/tenant/access"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// World provides what actions need besides the state: drivers, agent binaries, permissions and selectors.
type World struct {
	Driver      func(class string) (machines.DriverInfo, bool)
	AgentBinary orchestrate.FindAgentBinary // nil: agents cannot be upgraded
	// Grants returns an actor's permissions. It is nil outside of tests.
	Grants access.Source
	// Select returns the hosts of a selector that an actor may read, by name. If it is nil, no workflow with a query
	// runs.
	Select func(r state.Reader, orgID string, actor model.Actor, selector string) ([]*model.HostRow, error)
	// OrderTTL is how long an agent has to start the order that its host's turn creates. The default is a day.
	OrderTTL time.Duration
}

// actionRevert is the internal action that runs, on each host, the undo that the reverted rollout recorded. Only Revert
// creates it.
const actionRevert = "revert"

// skip is the error of an action that passes over a host. The host then lacks the change.
type skip string

// Error returns the reason.
func (s skip) Error() string { return string(s) }

const errNoMachine = skip("it has no machine with an agent")

// needless is the skip of a host that is already as the action would leave it.
type needless string

// Error returns the reason.
func (n needless) Error() string { return string(n) }

// Unwrap returns the reason as a skip.
func (n needless) Unwrap() error { return skip(n) }

func isSkip(err error) bool { return errors.As(err, new(skip)) }

// isMiss reports whether err skips a host that needs the action.
func isMiss(err error) bool { return isSkip(err) && !errors.As(err, new(needless)) }

// skipHost ends a host's turn for a reason that is a skip.
func skipHost(tx *state.Tx, row *model.RolloutHostRow, reason error) error {
	row.Needless = errors.As(reason, new(needless))
	return agents.EndRolloutHost(tx, row, model.RolloutSkipped, reason.Error())
}

// target is an action that is being run on one host, with everything that its implementation needs.
type target struct {
	model.HostAction
	tx    *state.Tx
	world World
	host  *model.HostRow
	undo  *model.HostAction

	planned time.Time        // when its rollout was created; zero without one
	strays  plan.StrayPolicy // for a reapply

	singleHost bool // the request is for this host, not for a selection
	result     any  // see Do
}

// Do runs an action on one host immediately, without a rollout. Unlike a rollout, it does not skip a host where the
// action is impossible, but returns an error.
//
// Depending on the action, the result is a *model.Change, *model.WaiverRow or nil. The *model.Change is nil if there
// was nothing to do.
func (w World) Do(tx *state.Tx, host *model.HostRow, action model.HostAction) (any, error) {
	return w.do(tx, host, action, plan.ReleaseStrays)
}

// DoUnattended is like Do, for a workflow. A reapply then keeps the resources that are newer than a restored backup.
func (w World) DoUnattended(tx *state.Tx, host *model.HostRow, action model.HostAction) (any, error) {
	return w.do(tx, host, action, plan.KeepStrays)
}

func (w World) do(tx *state.Tx, host *model.HostRow, action model.HostAction, strays plan.StrayPolicy) (any, error) {
	def, err := ActionNamed(action.Action)
	if err != nil {
		return nil, err
	}

	// The request body of these two actions can contain any argument, so validate it. The title that describe returns
	// is not needed.
	if action.Action == "patch" || action.Action == "reboot" {
		if _, err := describe(&action); err != nil {
			return nil, err
		}
	}

	if def.needsAgent() && instances.IsAgentless(tx, host) {
		return nil, instances.ErrAgentless(host)
	}

	if err := instances.CheckManaged(host); err != nil && def.needsManagedHost() {
		return nil, err
	}

	t := &target{HostAction: action, tx: tx, world: w, host: host, singleHost: true, strays: strays}
	err = t.run(def)
	return t.result, err
}

// runAction runs a rollout's action, such as installing an application or rebooting, on one of its selected hosts, and
// returns the action that would undo it, or nil. If the host has nothing to do, the error has the type skip. After any
// error, nothing has been written.
func (w World) runAction(tx *state.Tx, ro *model.RolloutRow, hostID string) (*model.HostAction, error) {
	host, err := lookup.ByID[model.HostRow](tx, ro.OrgID, hostID)
	if err != nil {
		return nil, skip("the host was deleted")
	}

	if ro.Workflow != nil { // only in dry runs: a real run starts its operations one at a time
		_, err := w.tryOperations(tx, ro, hostID)
		return nil, err
	}

	if isRepair(ro) {
		return nil, tx.Atomic(func() error { return repairHost(tx, ro, host) })
	}

	t := &target{HostAction: *ro.Action, tx: tx, world: w, host: host, planned: ro.Created}

	// A revert runs whatever undo the original rollout recorded for this host.
	if t.Action == actionRevert {
		if err := t.loadUndo(model.RolloutKey(ro.OrgID, ro.Replaces)); err != nil {
			return nil, err
		}
	}

	def := actionsByName()[t.Action]
	if err := t.checkApplies(def); err != nil {
		return nil, err
	}

	if err := tx.Atomic(func() error { return t.runInRollout(def) }); err != nil {
		return nil, err
	}

	return t.undo, nil
}

// loadUndo replaces the target's action with the undo that was recorded for its host in the rollout being reverted. It
// returns a skip if there is none, or if the undo would overwrite a later edit.
func (t *target) loadUndo(rolloutKey string) error {
	row, ok := state.Get[model.RolloutHostRow](t.tx, model.RolloutHostKey(rolloutKey, t.host.ID))
	if !ok || row.Undo == nil {
		return needless("there is nothing to revert")
	}

	t.HostAction = *row.Undo
	if reverted, ok := state.Get[model.RolloutRow](t.tx, row.Rollout); ok && !t.stillHas(reverted.Action) {
		return skip("it was edited again")
	}

	return nil
}

// checkApplies returns a skip if the action def does not apply to the target's host.
func (t *target) checkApplies(def Action) error {
	const notInstalled = "the application is not installed"
	lacksApplication := t.Application != "" && t.Action != "install" && !t.hasApplication(t.Application)
	switch {
	case (def.needsAgent() || t.Action == "install") && instances.IsAgentless(t.tx, t.host):
		return skip(model.NoAgent)
	case def.machine && !delivery.HasMachine(t.tx, t.host.ID):
		return errNoMachine
	case def.needsManagedHost() && t.host.Observed:
		return errObserved
	case lacksApplication && (t.Action == "remove" || t.Action == "unset"):
		return needless(notInstalled)
	case lacksApplication:
		return skip(notInstalled)
	case def.skip != nil:
		return def.skip(t)
	}

	return nil
}

// run runs the action def. An action on the machine looks its application up in the host's view, where a rename may not
// have arrived yet.
func (t *target) run(def Action) error {
	if !def.machine || t.Application == "" {
		return def.run(t)
	}

	deliveredName := func(id string) string { return lookup.ApplicationName(revision.ViewOf(t.tx, t.host.ID), id) }
	app, err := lookup.ByName[model.ApplicationRow](t.tx, t.host.OrgID, t.Application)
	if err == nil && deliveredName(app.ID) != app.Name {
		// The action would catch up too, which can deliver the rename.
		if err := delivery.CatchUp(t.tx, t.host.ID); err != nil {
			return err
		}

		t.Application = cmp.Or(deliveredName(app.ID), app.Name)
	}

	return def.run(t)
}

// runInRollout runs the action def, and plans the changes that follow from what it has written.
func (t *target) runInRollout(def Action) error {
	err := t.run(def)
	if def.absent != "" && model.CodeOf(err) == model.NotFound {
		return needless(def.absent)
	}

	if err != nil || def.executes() {
		return err
	}

	return delivery.DeliverTurn(t.tx, t.host.OrgID, t.host.ID)
}

// stillHas reports whether the host is still in the state that the action leaves it in. If it is not, someone has
// edited it in the meantime, and reverting the action would overwrite that edit.
func (t *target) stillHas(action *model.HostAction) bool {
	// If the application is not on the host, only an action that removed it still has its effect.
	if action.Application != "" && !t.hasApplication(action.Application) {
		return action.Action == "remove"
	}

	switch action.Action {
	case "set", "unset":
		current, exists := state.Get[model.SettingRow](t.tx, model.SettingKey(t.owner().ID, action.Key))
		if !exists || action.Action == "unset" {
			return !exists && action.Action == "unset"
		}

		return bytes.Equal(model.ToJSON(current.Value), model.ToJSON(action.Value))
	case "move":
		return lookup.EnvironmentName(t.tx, t.host.EnvID()) == action.Environment
	case "label":
		// A nil value means that the action removes the label.
		for key, value := range action.Labels {
			if current, ok := t.host.Labels[key]; ok != (value != nil) || (ok && current != *value) {
				return false
			}
		}
	}

	return true
}

// owner returns the owner of the action's setting.
func (t *target) owner() model.Owner {
	if t.Application != "" {
		return lookup.OwnerOf(t.installation())
	}

	return lookup.OwnerOf(t.host)
}

// needsAgent reports whether an action is impossible on an agentless machine.
func (a Action) needsAgent() bool { return a.machine && !a.driver }

func (t *target) hasApplication(application string) bool {
	_, _, err := lookup.InstallationByName(t.tx, t.host.OrgID, t.host.ID, application)
	return err == nil
}

// installation returns the action's application on the host, which runAction has checked.
func (t *target) installation() *model.InstallationRow {
	installation, _, _ := lookup.InstallationByName(t.tx, t.host.OrgID, t.host.ID, t.Application)
	return installation
}

func (t *target) install() error {
	if t.hasApplication(t.Application) {
		return needless("the application is installed already")
	}

	t.undo = &model.HostAction{Action: "remove", Application: t.Application}
	doc := model.ApplicationContext{Application: t.Application, Settings: t.Settings, Services: t.Services}
	_, err := orchestrate.InstallApplication(t.tx, t.host.OrgID, t.host.ID, doc)
	return err
}

func (t *target) remove() error {
	installation := t.installation()
	t.undo = &model.HostAction{
		Action:      "install",
		Application: t.Application,
		Services:    installation.Services,
		Settings:    lookup.OwnSettings(t.tx, lookup.OwnerOf(installation)),
	}

	return orchestrate.UninstallApplication(t.tx, t.host.OrgID, t.host.ID, t.Application,
		delivery.Trigger{Handlers: true, Purge: t.Purge})
}

// set implements the actions "set" and "unset" for a setting of the host or of one of its applications, and records the
// undo. An undo has the whole earlier setting in Settings instead of a Value, so that links and schemas are restored
// too.
func (t *target) set() error {
	owner := t.owner()
	trigger := delivery.Trigger{Handlers: true}
	doc := model.Setting{Key: t.Key, Value: t.Value}
	t.undo = &model.HostAction{Action: "unset", Application: t.Application, Key: t.Key}
	old, exists := state.Get[model.SettingRow](t.tx, model.SettingKey(owner.ID, t.Key))
	if exists {
		doc.Schema = old.Schema
		doc.Add = new(old.Add)
		t.undo.Action = "set"
		t.undo.Settings = []model.Setting{lookup.SettingDoc(old)}
	}

	switch {
	case t.Action == "unset" && !exists:
		return needless("the host has no such setting of its own")
	case t.Action == "unset":
		return orchestrate.DeleteSetting(t.tx, owner, t.Key, trigger)
	case len(t.Value) == 0:
		doc = t.Settings[0]
	}

	// Passing true keeps the owner's other settings.
	return orchestrate.BulkSettings(t.tx, owner, []model.Setting{doc}, true, trigger)
}

func (t *target) move() error {
	from := lookup.EnvironmentName(t.tx, t.host.EnvID())
	if from == t.Environment {
		return needless("it is in that environment already")
	}

	t.undo = &model.HostAction{Action: "move", Environment: from}
	return t.update("environment", t.Environment)
}

func (t *target) label() error {
	t.undo = &model.HostAction{Action: "label", Labels: map[string]*string{}}
	for key := range t.Labels {
		t.undo.Labels[key] = nil
		if old, ok := t.host.Labels[key]; ok {
			t.undo.Labels[key] = &old
		}
	}

	labels := delivery.Relabeled(t.host, t.Labels).Labels
	if maps.Equal(labels, t.host.Labels) {
		return needless("it has these labels already")
	}

	return t.update("labels", labels)
}

func (t *target) update(field string, value any) error {
	_, err := orchestrate.UpdateHost(t.tx, t.host.OrgID, t.host.ID, model.ToJSON(map[string]any{field: value}))
	return err
}

// onHost adapts a function that needs only a host to the signature of Action.run.
func onHost(f func(tx *state.Tx, orgID, hostID string) error) func(t *target) error {
	return func(t *target) error { return f(t.tx, t.host.OrgID, t.host.ID) }
}

// queued stores the change that an action has queued as its result, and passes err through. If there is no change, a
// host in a selection is skipped.
func (t *target) queued(c *model.Change, err error) error {
	t.result = c
	if err == nil && c == nil && !t.singleHost {
		return needless("there is nothing to do")
	}

	return err
}

func (t *target) reapply() error {
	switch {
	case t.Resource == "":
		return t.queued(orchestrate.ReapplyWith(t.tx, t.host.OrgID, t.host.ID, t.strays))
	case t.Name != "": // ComodIT's route names a file, which must exist
		return t.queued(orchestrate.ApplyFile(t.tx, t.host.OrgID, t.host.ID, t.Application, t.Name))
	}

	origin, err := orchestrate.ParseResource(t.Resource)
	if err != nil {
		return err
	}

	return t.queued(orchestrate.ApplyResources(t.tx, t.host, []model.Origin{origin}))
}

// reapplyDrift applies the host's drifted resources (ones that were changed on the machine) again. It skips resources
// whose drift a user has accepted with a waiver, unless the request names one resource on one host, in which case that
// resource's waiver ends.
func (t *target) reapplyDrift() error {
	if !t.singleHost || t.Resource == "" {
		return t.queued(orchestrate.FixDrift(t.tx, t.host, t.Resource))
	}

	drifted, err := drift.Find(t.tx, t.host, t.Resource)
	if err != nil {
		return err
	}

	res := agents.ResourceOf(t.tx, drifted)
	id := agents.OriginOf(t.tx, &res).ID()

	// End the waiver first, because FixDrift would skip a waived resource.
	if err := agents.SupersedeWaiver(t.tx, drifted, "reapply"); err != nil {
		return err
	}

	change, err := orchestrate.FixDrift(t.tx, t.host, id)
	if err == nil && change == nil {
		return model.Errorf(model.NotFound, "host %q has no drift of %.200q", t.host.Name, id)
	}

	return t.queued(change, err)
}

func (t *target) waive() (err error) {
	t.result, err = drift.Waive(t.tx, t.host, t.HostAction)
	return err
}

func (t *target) revoke() (err error) {
	t.result, err = drift.Revoke(t.tx, t.host, t.Resource)
	return err
}

func (t *target) handler() error {
	return t.queued(orchestrate.RunHandler(t.tx, t.host.OrgID, t.host.ID, t.Application, t.Handler))
}

func (t *target) service() error {
	change, err := orchestrate.RunServiceAction(t.tx, t.host.OrgID, t.host.ID, t.Application, t.Name, t.Verb)
	t.result = change // nil if it stores an override, whose change is planned later
	return err
}

func (t *target) installPackage() error {
	return t.queued(orchestrate.RunPackageAction(t.tx, t.host.OrgID, t.host.ID, t.Application, t.Name, t.Verb, t.Release))
}

func (t *target) upgrade() error {
	if t.world.AgentBinary == nil {
		code := model.Conflict
		if t.singleHost {
			code = model.Unimplemented
		}

		return model.Errorf(code, "this server has no binaries of the agent")
	}

	trial, err := parseTrial(t.For)
	if err != nil {
		return err
	}

	return t.queued(orchestrate.UpgradeAgent(t.tx, t.host.OrgID, t.host.ID, trial, t.world.AgentBinary))
}

// parseTrial parses the length of a new agent's trial, which may be empty. It can return an Invalid error.
func parseTrial(text string) (time.Duration, error) {
	trial, err := time.ParseDuration(cmp.Or(text, "2m"))
	if err != nil || trial < time.Second || trial > time.Hour {
		return 0, model.Errorf(model.Invalid, "the trial of the new agent is %.40q: specify a time from 1s to 1h", text)
	}

	return trial, nil
}

func (t *target) power() error {
	return machines.Power(t.tx, t.host.OrgID, t.host.ID, model.MachineAction(t.Verb), t.world.Driver)
}

func (t *target) skipIfPowered() error {
	done := map[model.MachineState][]string{
		model.MachineRunning: {"start", "resume"},
		model.MachineStopped: {"stop", "off"},
		model.MachinePaused:  {"pause"},
	}

	if i, ok := state.Get[model.MachineRow](t.tx, t.host.ID); ok && slices.Contains(done[i.State], t.Verb) {
		return needless("its machine is " + strings.ToLower(string(i.State)) + " already")
	}

	return nil
}

func (t *target) provision() error {
	return machines.Provision(t.tx, t.host.OrgID, t.host.ID, t.world.Driver)
}

func (t *target) skipIfProvisioned() error {
	if i, ok := state.Get[model.MachineRow](t.tx, t.host.ID); ok && i.State != model.MachineError {
		return needless("it has a machine already")
	}

	return nil
}

func (t *target) skipWithoutMachine() error {
	if _, ok := state.Get[model.MachineRow](t.tx, t.host.ID); !ok {
		return needless(errNoMachine)
	}

	return nil
}

func (t *target) pause() error {
	err := orchestrate.PauseHost(t.tx, t.host.OrgID, t.host.ID, t.For, t.Reason)
	if model.CodeOf(err) == model.Conflict && !t.singleHost {
		return needless("it is paused for longer already")
	}

	return err
}

func (t *target) skipUnlessPaused() error {
	if t.host.Pause == nil {
		return needless("it is not paused")
	}

	return nil
}
