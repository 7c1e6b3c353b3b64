// Package machines implements provisioning as functions over a transaction: creating, powering and destroying the
// machines of hosts.
//
// A request stores a model.MachineWork row, called the machine's work. The leader's provisioning task
// (dispatch/provision) calls the platform's driver for it, and reports each result back through this package. Nothing
// here calls a driver. See DESIGN.md.
package machines

import (
	"cmp"
	"crypto/ed25519"
	"errors"
	"slices"
	"time"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/document"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// DriverInfo describes what a driver supports, so that requests can be validated without calling it.
type DriverInfo struct {
	Name, Text string
	Power      bool                  // it starts and stops machines
	Images     bool                  // it makes images
	Lacks      []model.MachineAction // power actions that it does not have
}

// Provision starts creating a host's machine with the driver of the host's platform, which makes the host PROVISIONING.
// If the host already has an instance, Provision retries a failed provisioning, or replaces a machine that was deleted
// on the platform. driver looks up a driver by its class name. Errors: NotFound (the host), Conflict (the platform or
// driver is missing, the host has a machine, or the deleted machine's agent is still connected).
func Provision(tx *state.Tx, orgID, hostID string, driver func(class string) (DriverInfo, bool)) error {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	if i, ok := state.Edit[model.InstanceRow](tx, hostID); ok {
		if !i.Gone {
			return provisionAgain(tx, h, i)
		}

		if err := checkNotMigrated(tx, h, i); err != nil {
			return err
		}

		if err := orchestrate.DeleteInstance(tx, orgID, hostID); err != nil {
			return err
		}

		// Someone else deleted the machine and may still need its disks, so leave them on the platform.
		if err := notify.MachineNote(tx, i, "platform",
			"what is left of the machine stays as an orphan: see muster platform clean"); err != nil {
			return err
		}
	}

	return beginProvisioning(tx, h, driver, model.MachineWork{Do: model.ActionCreate, Step: model.StepCheck}, nil)
}

// checkNotMigrated returns Conflict if a machine is gone from its platform while its agent is still connected, which
// suggests that it was migrated.
func checkNotMigrated(r state.Reader, h *model.HostRow, i *model.InstanceRow) error {
	if !i.Gone {
		return nil
	}

	if a, ok := state.Find[model.Agent](r, model.AgentOfHost(h.ID)); ok {
		if p, ok := state.Get[model.Presence](r, a.ID); ok && p.Up {
			return model.Errorf(model.Conflict,
				"the machine of host %q is no longer on its platform, but its agent is connected, so it probably runs elsewhere "+
					"on the same disk: keep it with muster machine forget, or turn it off and wait until its agent is disconnected",
				h.Name)
		}
	}

	return nil
}

// Reattach records that a host has an existing machine with the given properties (contract section 2.1). The host is
// PROVISIONING until the machine's agent enrolls with the machine's token. It returns the same errors as Provision, or
// Invalid for a bad property.
func Reattach(
	tx *state.Tx,
	orgID, hostID string,
	props []model.Property,
	driver func(class string) (DriverInfo, bool),
) error {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	if err := instances.CheckProperties(props); err != nil {
		return err
	}

	if _, ok := state.Get[model.InstanceRow](tx, hostID); ok {
		return errHasInstance(h)
	}

	return beginProvisioning(tx, h, driver, model.MachineWork{Do: model.ActionAttach, Step: model.StepCall},
		instances.MergeProperties(nil, props))
}

// beginProvisioning creates a host's instance with the given properties, the token with which its agent will enroll,
// and the work w for the driver. w either creates a machine or attaches an existing one. Error: Conflict (the platform
// or its driver is missing, or the host's agent setting cannot work).
func beginProvisioning(
	tx *state.Tx,
	h *model.HostRow,
	driver func(string) (DriverInfo, bool),
	w model.MachineWork,
	props []model.Property,
) error {
	_, p, err := lookup.PlatformOf(tx, h.OrgID, h.ID)
	if err != nil {
		return model.Errorf(model.Conflict,
			"host %q has no platform, which is needed to create its machine: assign a platform first",
			h.Name)
	}

	class := p.Document.Driver.ClassName
	if _, ok := driver(class); !ok {
		return errNoDriver(p)
	}

	agentless, err := instances.CheckAgentSetting(tx, h)
	if err == nil && agentless && w.Do == model.ActionCreate {
		err = checkCanReport(tx, h)
	}

	if err != nil {
		return err
	}

	i := &model.InstanceRow{
		ID:           model.NewID(),
		OrgID:        h.OrgID,
		HostID:       h.ID,
		Version:      1,
		State:        model.InstanceStarting,
		Properties:   props,
		Created:      tx.Now(),
		Provisioning: true,
		Agentless:    agentless,
		PlatformID:   p.ID,
	}

	if err := orchestrate.WithProperties(tx, h, nil, props, func() error { return state.Put(tx, i) }); err != nil {
		return err
	}

	// The token can always be derived, but it works only once it is stored. An agentless machine must not enroll.
	if !agentless {
		if _, err := ensureMachineToken(tx, i); err != nil {
			return err
		}
	}

	if err := beginWork(tx, h, i, class, w); err != nil || w.Do != model.ActionCreate {
		return err
	}

	return warnOfOldAgent(tx, i)
}

func errNoDriver(p *model.PlatformRow) error {
	return model.Errorf(model.Conflict, "platform %q needs the driver %s, which this server does not have",
		p.Name, p.Document.Driver.ClassName)
}

// beginWork fills in w and stores it as the machine's work, replacing any earlier work. It starts a new stage in the
// timeline, and logs the request unless it is an automatic cleanup. class is the driver's class name.
func beginWork(tx *state.Tx, h *model.HostRow, i *model.InstanceRow, class string, w model.MachineWork) error {
	w.InstanceID = i.ID
	w.OrgID = i.OrgID
	w.HostID = i.HostID
	w.PlatformID = i.PlatformID
	w.Class = class
	w.Name = lookup.HostPath(tx, h)
	w.Mark = model.NewID()
	w.Begun = tx.Now()
	w.Actor = tx.Actor()
	if w.Do == model.ActionCleanUp {
		w.Actor = ""
	} else if err := notify.Host(tx, model.OtherLogOf, model.NoticeExecute, h.ID,
		"machine: "+string(w.Do)+" begins"+orchestrate.AskedBy(tx)); err != nil {
		return err
	}

	if err := errors.Join(instances.CancelStage(tx, i), beginStage(tx, &w, firstStage(&w))); err != nil {
		return err
	}

	return state.Put(tx, &w)
}

func errHasInstance(h *model.HostRow) error {
	return model.Errorf(model.Conflict, "host %q has an instance already: delete or forget it first", h.Name)
}

// provisionAgain retries a failed provisioning. It returns Conflict if the provisioning is still running or has
// succeeded.
func provisionAgain(tx *state.Tx, h *model.HostRow, i *model.InstanceRow) error {
	w, ok := state.Edit[model.MachineWork](tx, i.ID)
	if !ok || !w.Provisions() {
		return errHasInstance(h)
	}

	if !w.Failed {
		return model.Errorf(model.Conflict,
			"host %q has an instance already: its provisioning is in progress since %s, at step %s",
			h.Name, model.FormatTime(w.Begun), w.Stage)
	}

	return retryWork(tx, w)
}

// retryWork restarts work because a user asked for it. Unlike restartWork, it also allows an unfinished installation to
// run again.
func retryWork(tx *state.Tx, w *model.MachineWork) error {
	if w.Failed {
		w.Retries++
		endQuestion(w)
		w.Begun = tx.Now()
		w.Actor = tx.Actor()
		w.Boots = nil
		if w.Installer != "done" {
			w.Installer = ""
		}
	}

	return restartWork(tx, w)
}

// restartWork clears the error of a machine's work and makes the work due immediately. It assigns a new mark, so that
// the result of a driver call that is still running is ignored. Work that had failed also starts a new stage in the
// timeline, with a new time limit.
func restartWork(tx *state.Tx, w *model.MachineWork) error {
	failed := w.Failed
	w.Failed = false
	w.Attempts = 0
	w.Error = ""
	w.Inputs = ""
	w.Console = ""
	w.Next = time.Time{}
	w.Mark = model.NewID()
	if i := instanceOfWork(tx, w); i != nil && w.Do != model.ActionCleanUp {
		i.Error = ""
		i.Gone = false
		if w.Provisions() && i.Provisioning {
			i.State = model.InstanceStarting
		}

		if err := putInstance(tx, i); err != nil {
			return err
		}
	}

	if !failed {
		return state.Put(tx, w)
	}

	w.Since = time.Time{}
	if w.Step != model.StepCheck { // the driver finds its next step by looking at the platform
		w.Step = model.StepCall
	}

	if err := beginStage(tx, w, firstStage(w)); err != nil {
		return err
	}

	return state.Put(tx, w)
}

// ResumeMachine retries a machine's work after the settings or templates that it failed with have changed. It does
// nothing if the work no longer has the given mark.
func ResumeMachine(tx *state.Tx, instanceID, mark string) error {
	w, ok := state.Edit[model.MachineWork](tx, instanceID)
	if !ok || w.Mark != mark {
		return nil
	}

	note := model.MachineEntry{
		Instance: instanceID,
		Step:     w.Stage,
		Result:   model.StepNote,
		Text:     "settings or templates have changed: trying again",
	}

	if err := notify.MachineEntry(tx, w.HostID, note); err != nil {
		return err
	}

	return restartWork(tx, w)
}

// ensureMachineToken returns the single-use token with which an instance's agent enrolls, and stores it first if
// necessary. Only the token's public key is stored: see instances.MachineToken.
func ensureMachineToken(tx *state.Tx, i *model.InstanceRow) (*model.EnrollToken, error) {
	h, err := lookup.ByID[model.HostRow](tx, i.OrgID, i.HostID)
	if err != nil {
		return nil, err
	}

	id, seed, err := instances.MachineToken(tx, i.OrgID, i.ID)
	if err != nil {
		return nil, err
	}

	if t, ok := state.Get[model.EnrollToken](tx, id); ok {
		return t, nil
	}

	t := &model.EnrollToken{
		ID:         id,
		OrgID:      i.OrgID,
		EnvID:      h.EnvID(),
		PublicKey:  ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey),
		Uses:       1,
		Created:    tx.Now(),
		Creator:    tx.Actor(),
		HostID:     i.HostID,
		InstanceID: i.ID,
	}

	return t, state.Put(tx, t)
}

// MachineTokenOf returns the unused enrollment token of a host's machine, and the host's instance. Errors: NotFound
// (the host or the instance), Conflict (the machine is agentless, or the token was already used).
func MachineTokenOf(tx *state.Tx, orgID, hostID string) (*model.EnrollToken, *model.InstanceRow, error) {
	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, nil, err
	}

	i, ok := state.Get[model.InstanceRow](tx, hostID)
	switch {
	case !ok:
		return nil, nil, document.NoInstance(model.NotFound, h)
	case i.Agentless:
		return nil, nil, instances.ErrAgentless(h)
	case !i.Provisioning:
		return nil, nil, model.Errorf(model.Conflict, "the machine of host %q has an agent already: its token is used up",
			h.Name)
	}

	t, err := ensureMachineToken(tx, i)
	if err == nil && t.Used >= t.Uses {
		return nil, nil, model.Errorf(model.Conflict,
			"the token of the machine of host %q is used up: muster machine reenroll prints a new one", h.Name)
	}

	return t, i, err
}

// CompleteEnrollment marks the instance that a token is bound to as running, because its agent is enrolling. It stores
// the agent's facts as properties, queues the installation of the host's applications, and returns the host. The caller
// stores the agent. Errors: Forbidden (the instance was deleted), Conflict (it already has an agent).
func CompleteEnrollment(tx *state.Tx, t *model.EnrollToken, facts map[string]string) (*model.HostRow, error) {
	i, ok := state.Edit[model.InstanceRow](tx, t.HostID)
	h, there := state.Get[model.HostRow](tx, t.HostID)
	if !ok || !there || i.ID != t.InstanceID {
		return nil, model.Errorf(model.Forbidden,
			"the machine of this enrollment token was deleted: provision its host again, and use the new token")
	}

	if _, has := state.Find[model.Agent](tx, model.AgentOfHost(h.ID)); has || !i.Provisioning {
		return nil, model.Errorf(model.Conflict, "the machine of host %q has an agent already", h.Name)
	}

	// Set the properties and roles while the instance is still provisioning. The installation needs them, and they must
	// not queue changes of their own.
	if err := orchestrate.SetProperties(tx, h.ID, instances.InitialProperties(h, i, facts)); err != nil {
		return nil, err
	}

	if err := orchestrate.PrepareInstallation(tx, h); err != nil {
		return nil, err
	}

	i, _ = state.Edit[model.InstanceRow](tx, t.HostID) // SetProperties has modified the row
	if err := markProvisioned(tx, i); err != nil {
		return nil, err
	}

	if err := endWaitForAgent(tx, i); err != nil {
		return nil, err
	}

	if err := orchestrate.InstallAll(tx, h.ID); err != nil {
		return nil, err
	}

	if err := notify.Host(tx, model.OtherLogOf, model.NoticeProvisioned, h.ID,
		"provisioned: the machine runs and its agent has enrolled"); err != nil {
		return nil, err
	}

	// If the installation queued any changes, record where they end.
	counter, ok := state.Get[model.ChangeCounter](tx, h.ID)
	if !ok || len(state.Keys[model.Change](tx, model.OpenChangesOf(h.ID))) == 0 {
		return h, nil
	}

	i.Installs = counter.Next
	return h, state.Put(tx, i)
}

// markProvisioned stores an instance as running and no longer provisioning.
func markProvisioned(tx *state.Tx, i *model.InstanceRow) error {
	i.Provisioning = false
	i.State = model.InstanceRunning
	i.Error = ""
	i.Gone = false
	i.Version++
	return state.Put(tx, i)
}

// endWaitForAgent finishes a machine's work if it was only waiting for the agent, or had failed. If the driver still
// has something to do, the work continues.
func endWaitForAgent(tx *state.Tx, i *model.InstanceRow) error {
	w, ok := state.Edit[model.MachineWork](tx, i.ID)
	switch {
	case !ok:
		return beginCleanUp(tx, i)
	case w.Failed, w.Provisions() && (w.Step == model.StepBoot || w.Step == model.StepEnroll):
		return finishProvisioning(tx, w, i)
	}

	return nil
}

// Destroy deletes a host's instance, which makes the host DEFINED immediately, and asks the driver to destroy the
// machine in the background. A machine that no driver created is only forgotten. Errors: NotFound, Conflict (the
// instance is locked, or the machine was migrated).
func Destroy(tx *state.Tx, orgID, hostID string) error {
	i, err := instances.Edit(tx, orgID, hostID)
	if err != nil {
		return err
	}

	h, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	if err := checkNotMigrated(tx, h, i); err != nil {
		return err
	}

	if err := orchestrate.DeleteInstance(tx, orgID, hostID); err != nil {
		return err
	}

	p, ok := state.Get[model.PlatformRow](tx, i.PlatformID)
	if !ok {
		return nil
	}

	// The instance is gone and the host may be deleted next, so the work carries everything that the driver needs.
	remains := model.Remains{Handle: i.Handle, Properties: i.Properties, Addresses: i.Addresses}
	if len(i.Addresses) > 0 {
		remains.Power, _ = PowerSettings(tx, orgID, hostID) // without them the machine stays on
	}

	return beginWork(tx, h, i, p.Document.Driver.ClassName, model.MachineWork{
		Do:      model.ActionDestroy,
		Step:    model.StepCall,
		Remains: remains,
	})
}

// Machines lists the pending and failed work on an organization's machines, oldest first.
func Machines(r state.Reader, orgID string) []model.Machine {
	rows := slices.Clone(state.List[model.MachineWork](r, model.MachineWorkOf(orgID)))
	slices.SortFunc(rows, func(a, b *model.MachineWork) int {
		return cmp.Or(a.Begun.Compare(b.Begun), cmp.Compare(a.InstanceID, b.InstanceID))
	})
	out := []model.Machine{}
	for _, w := range rows {
		out = append(out, DescribeMachine(r, w))
	}

	return out
}

// DescribeMachine returns the document of the work on a machine.
func DescribeMachine(r state.Reader, w *model.MachineWork) model.Machine {
	doc := model.Machine{
		ID:           w.InstanceID,
		Organization: lookup.OrganizationName(r, w.OrgID),
		Host:         w.Name,
		Do:           w.Do,
		Step:         string(w.Step),
		Attempts:     w.Attempts,
		Next:         model.FormatTime(w.Next),
		Error:        w.Error,
		Failed:       w.Failed,
		Begun:        model.FormatTime(w.Begun),
	}

	if p, ok := state.Get[model.PlatformRow](r, w.PlatformID); ok {
		doc.Platform = p.Name
	}

	return doc
}

// machineWork returns a modifiable copy of the work on the instance with the given id. Error: NotFound.
func machineWork(tx *state.Tx, orgID, id string) (*model.MachineWork, error) {
	w, ok := state.Edit[model.MachineWork](tx, id)
	if !ok || w.OrgID != orgID {
		return nil, model.Errorf(model.NotFound, "there is no work on a machine %q", id)
	}

	return w, nil
}

// RetryMachine retries failed or waiting work at once. Error: NotFound.
func RetryMachine(tx *state.Tx, orgID, id string) (*model.MachineWork, error) {
	w, err := machineWork(tx, orgID, id)
	if err != nil {
		return nil, err
	}

	return w, retryWork(tx, w)
}

// AbandonMachine gives up destroying a machine, and leaves it on its platform. Errors: NotFound, Conflict (the machine
// still belongs to a host).
func AbandonMachine(tx *state.Tx, orgID, id string) error {
	w, err := machineWork(tx, orgID, id)
	if err != nil {
		return err
	}

	if w.Do != model.ActionDestroy {
		return model.Errorf(model.Conflict, "the machine belongs to host %s: delete or forget that host's instance", w.Name)
	}

	state.Delete[model.MachineWork](tx, id)
	return endStage(tx, w, model.StepCanceled, "the machine was left on its platform"+orchestrate.AskedBy(tx))
}
