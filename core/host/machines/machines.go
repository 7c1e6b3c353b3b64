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

	"github.com/muster-hq/muster/core/change/delivery"
	"github.com/muster-hq/muster/core/document"
	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// DriverInfo describes what a driver supports, so that requests can be validated without calling it.
type DriverInfo struct {
	Name, Text string
	Power      bool                  // it starts and stops machines
	Images     bool                  // it makes images
	Physical   bool                  // it installs existing servers over the network
	Lacks      []model.MachineAction // power actions that it does not have
	// PlatformOnly has the keys of the connection settings and credentials that only a platform and its organization may
	// set.
	PlatformOnly []string
}

// Provision starts creating a host's machine with the driver of the host's platform, which makes the host PROVISIONING.
// If the host already has a machine, Provision retries a failed provisioning, or replaces a machine that was deleted on
// the platform. driver looks up a driver by its class name. It returns a NotFound error if the host does not exist, and
// a Conflict error if the platform or driver is missing, the host has a machine, or the deleted machine's agent is
// still connected.
func Provision(tx *state.Tx, orgID, hostID string, driver func(class string) (DriverInfo, bool)) error {
	host, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return err
	}

	if err := instances.CheckManaged(host); err != nil {
		return err
	}

	if machine, ok := state.Edit[model.MachineRow](tx, hostID); ok {
		if !machine.Gone {
			return provisionAgain(tx, host, machine)
		}

		if err := checkNotMigrated(tx, host, machine); err != nil {
			return err
		}

		if err := delivery.DeleteMachine(tx, orgID, hostID); err != nil {
			return err
		}

		// Someone else deleted the machine and may still need its disks, so leave them on the platform.
		if err := notify.MachineNote(tx, machine, "platform",
			"what is left of the machine stays as an orphan: see muster platform clean"); err != nil {
			return err
		}
	}

	return beginProvisioning(tx, host, driver, model.MachineWork{Do: model.ActionCreate, Step: model.StepCheck}, nil)
}

// AwaitRelease makes a host's new machine wait until the revisions of a rollout are released. Until then, the machine
// would be created without the settings in those revisions, and some of them can't be changed afterward.
func AwaitRelease(tx *state.Tx, hostID string, ro *model.RolloutRow) error {
	machine, err := instances.Edit(tx, ro.OrgID, hostID)
	if err != nil {
		return err
	}

	work, err := machineWork(tx, ro.OrgID, machine.ID)
	if err != nil {
		return err
	}

	work.AwaitsRollout = ro.ID
	work.Progress = "waiting until rollout " + ro.ID + " is released"
	return state.Put(tx, work)
}

// AwaitsRelease reports whether work is still held back by AwaitRelease.
func AwaitsRelease(r state.Reader, work *model.MachineWork) bool {
	for id := work.AwaitsRollout; id != ""; {
		key := model.RolloutKey(work.OrgID, id)
		if unreleased, ok := state.Get[model.UnreleasedRow](r, key); ok && unreleased.Open {
			return true
		}

		// A rollout that takes the place of another one also delivers its revisions.
		ro, ok := state.Get[model.RolloutRow](r, key)
		if !ok {
			return false
		}

		id = ro.ReplacedBy
	}

	return false
}

// checkNotMigrated returns Conflict if a machine is gone from its platform while its agent is still connected, which
// suggests that it was migrated.
func checkNotMigrated(r state.Reader, h *model.HostRow, i *model.MachineRow) error {
	if !i.Gone {
		return nil
	}

	if p, ok := lookup.PresenceOf(r, h.ID); ok && p.Up {
		return model.Errorf(model.Conflict,
			"the machine of host %q is no longer on its platform, but its agent is connected, so it probably runs elsewhere "+
				"on the same disk: keep it with muster machine forget, or turn it off and wait until its agent is disconnected",
			h.Name)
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

	if _, ok := state.Get[model.MachineRow](tx, hostID); ok {
		return errHasMachine(h)
	}

	return beginProvisioning(tx, h, driver, model.MachineWork{Do: model.ActionAttach, Step: model.StepCall},
		instances.MergeProperties(nil, props))
}

// beginProvisioning records a host's machine with the given properties, and the token with which its agent will enroll.
// It also stores work, the operation that the platform's driver then runs in the background to create a machine or
// attach an existing one. It returns a Conflict error if the platform or its driver is missing, or the host's agent
// setting cannot work.
func beginProvisioning(
	tx *state.Tx,
	host *model.HostRow,
	driver func(string) (DriverInfo, bool),
	work model.MachineWork,
	props []model.Property,
) error {
	_, platform, err := lookup.PlatformOf(tx, host.OrgID, host.ID)
	if err != nil {
		return model.Errorf(model.Conflict,
			"host %q has no platform, which is needed to create its machine: assign a platform first",
			host.Name)
	}

	class := platform.Document.Driver.ClassName
	info, ok := driver(class)
	if !ok {
		return errNoDriver(platform)
	}

	work.ErasesServer = info.Physical && work.Do == model.ActionCreate

	agentless, err := instances.CheckAgentSetting(tx, host)
	if err != nil {
		return err
	}

	// A new machine without an agent is ready when it reports "done", so its distribution needs a file that can send that
	// report.
	if agentless && work.Do == model.ActionCreate {
		if err := checkCanReport(tx, host); err != nil {
			return err
		}
	}

	machine := &model.MachineRow{
		ID:           model.NewID(),
		OrgID:        host.OrgID,
		HostID:       host.ID,
		Version:      1,
		State:        model.MachineStarting,
		Properties:   props,
		Created:      tx.Now(),
		Provisioning: true,
		Agentless:    agentless,
		PlatformID:   platform.ID,
	}

	if err := delivery.ResetPosition(tx, host); err != nil {
		return err
	}

	// Settings can read the new properties, so their handlers have to run.
	if err := delivery.PutProperties(tx, machine); err != nil {
		return err
	}

	// The enrollment token is computed from the organization's seed and the machine's id, so one exists for every
	// machine. The cluster accepts it only once its row is stored. An agentless machine must not enroll, so it gets no
	// row.
	if !agentless {
		if _, err := ensureMachineToken(tx, machine); err != nil {
			return err
		}
	}

	if err := beginWork(tx, host, machine, class, work); err != nil || work.Do != model.ActionCreate {
		return err
	}

	return warnOfOldAgent(tx, machine)
}

func errNoDriver(p *model.PlatformRow) error {
	return model.Errorf(model.Conflict, "platform %q needs the driver %s, which this server does not have",
		p.Name, p.Document.Driver.ClassName)
}

// beginWork fills in work and stores it as the machine's pending operation, replacing any earlier work. It starts a new
// stage in the timeline, and logs the request unless it is an automatic cleanup. class is the driver's class name.
func beginWork(
	tx *state.Tx,
	host *model.HostRow,
	machine *model.MachineRow,
	class string,
	work model.MachineWork,
) error {
	work.MachineID = machine.ID
	work.OrgID = machine.OrgID
	work.HostID = machine.HostID
	work.PlatformID = machine.PlatformID
	work.Class = class
	work.Name = lookup.HostPath(tx, host)

	// The mark identifies this attempt, so that a late driver result for earlier work is ignored.
	work.Mark = model.NewID()
	work.Epoch = tx.Epoch()
	work.Begun = tx.Now()
	work.Actor = tx.Actor()
	if work.Do == model.ActionCleanUp {
		work.Actor = ""
	} else if err := notify.Host(tx, model.OtherLogOf, model.NoticeExecute, host.ID,
		"machine: "+string(work.Do)+" begins"+notify.AskedBy(tx)); err != nil {
		return err
	}

	if err := errors.Join(instances.CancelStage(tx, machine), beginStage(tx, &work, firstStage(&work))); err != nil {
		return err
	}

	return state.Put(tx, &work)
}

func errHasMachine(h *model.HostRow) error {
	return model.Errorf(model.Conflict, "host %q has an instance already: delete or forget it first", h.Name)
}

// provisionAgain retries a failed provisioning. It returns Conflict if the provisioning is still running or has
// succeeded.
func provisionAgain(tx *state.Tx, h *model.HostRow, i *model.MachineRow) error {
	w, ok := state.Edit[model.MachineWork](tx, i.ID)
	if ok && w.Do == model.ActionDestroy {
		return model.Errorf(model.Conflict, "the machine of host %q is not destroyed yet: %s",
			h.Name, cmp.Or(w.Error, "wait until its platform has confirmed that"))
	}

	if !ok || !w.Provisions() {
		return errHasMachine(h)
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
	// Other work keeps its epoch, because a retry doesn't reveal what has happened since the backup: see NeverEnrolled.
	if IsRevoked(tx, w) {
		w.Epoch = tx.Epoch()
	}

	if w.Failed {
		w.Retries++
		endQuestion(w)
		w.Begun = tx.Now()
		w.Actor = tx.Actor()
		w.Boots = nil
		w.Firmware = ""
		if w.Installer != "done" {
			w.Installer = ""
			w.Fetched = false
		}
	}

	return restartWork(tx, w)
}

// restartWork clears the error of a machine's work (its pending operation) and makes the work due immediately. It
// assigns a new mark, so that the result of a driver call that is still running is ignored. Work that had failed also
// starts a new stage in the timeline, with a new time limit.
func restartWork(tx *state.Tx, work *model.MachineWork) error {
	hadFailed := work.Failed
	work.Failed = false
	work.Attempts = 0
	work.Error = ""
	work.Inputs = ""
	work.Console = ""
	work.Next = time.Time{}
	work.Mark = model.NewID()
	if machine := machineOfWork(tx, work); machine != nil && work.Do != model.ActionCleanUp {
		machine.Error = ""
		machine.Gone = false
		if work.Provisions() && machine.Provisioning {
			machine.State = model.MachineStarting
		}

		if err := putMachine(tx, machine); err != nil {
			return err
		}
	}

	if !hadFailed {
		return state.Put(tx, work)
	}

	work.Since = time.Time{}

	// Work that failed in the initial check repeats that check. Any later step goes back to calling the driver, which
	// looks at the platform to find out what is left to do.
	if work.Step != model.StepCheck {
		work.Step = model.StepCall
	}

	if err := beginStage(tx, work, firstStage(work)); err != nil {
		return err
	}

	return state.Put(tx, work)
}

// ResumeMachine retries a machine's work after the settings or templates that it failed with have changed. It does
// nothing if the work no longer has the given mark.
func ResumeMachine(tx *state.Tx, machineID, mark string) error {
	w, ok := state.Edit[model.MachineWork](tx, machineID)
	if !ok || w.Mark != mark {
		return nil
	}

	note := model.MachineEntry{
		MachineID: machineID,
		Step:      w.Stage,
		Result:    model.StepNote,
		Text:      "settings or templates have changed: trying again",
	}

	if err := notify.MachineEntry(tx, w.HostID, note); err != nil {
		return err
	}

	return restartWork(tx, w)
}

// ensureMachineToken returns the single-use token with which a machine's agent enrolls, and stores it first if
// necessary. Only the token's public key is stored, because its private key can be derived again from the
// organization's seed.
func ensureMachineToken(tx *state.Tx, machine *model.MachineRow) (*model.EnrollToken, error) {
	host, err := lookup.ByID[model.HostRow](tx, machine.OrgID, machine.HostID)
	if err != nil {
		return nil, err
	}

	id, seed, err := instances.MachineToken(tx, machine.OrgID, machine.ID)
	if err != nil {
		return nil, err
	}

	if token, ok := state.Get[model.EnrollToken](tx, id); ok {
		return token, nil
	}

	token := &model.EnrollToken{
		ID:        id,
		OrgID:     machine.OrgID,
		EnvID:     host.EnvID(),
		PublicKey: ed25519.NewKeyFromSeed(seed).Public().(ed25519.PublicKey),
		Uses:      1,
		Created:   tx.Now(),
		Creator:   tx.Actor(),
		HostID:    machine.HostID,
		MachineID: machine.ID,
	}

	return token, state.Put(tx, token)
}

// MachineTokenOf returns the unused enrollment token of a host's machine, and that machine. It returns a NotFound error
// if the host or the machine does not exist, and a Conflict error if the machine is agentless, or the token was already
// used.
func MachineTokenOf(tx *state.Tx, orgID, hostID string) (*model.EnrollToken, *model.MachineRow, error) {
	host, err := lookup.ByID[model.HostRow](tx, orgID, hostID)
	if err != nil {
		return nil, nil, err
	}

	machine, ok := state.Get[model.MachineRow](tx, hostID)
	switch {
	case !ok:
		return nil, nil, document.NoMachine(model.NotFound, host)
	case machine.Agentless:
		return nil, nil, instances.ErrAgentless(host)
	case !machine.Provisioning:
		return nil, nil, model.Errorf(model.Conflict, "the machine of host %q has an agent already: its token is used up",
			host.Name)
	}

	token, err := ensureMachineToken(tx, machine)
	if err == nil && token.Used >= token.Uses {
		return nil, nil, model.Errorf(model.Conflict,
			"the token of the machine of host %q is used up: muster agent reenroll prints a new one", host.Name)
	}

	return token, machine, err
}

// CompleteEnrollment marks the machine that a token is bound to as running, because its agent is enrolling. It stores
// the agent's facts as properties, queues the installation of the host's applications, and returns the host. The caller
// stores the agent. It returns a Forbidden error if the machine was deleted, and a Conflict error if it already has an
// agent.
func CompleteEnrollment(tx *state.Tx, token *model.EnrollToken, facts map[string]string) (*model.HostRow, error) {
	machine, ok := state.Edit[model.MachineRow](tx, token.HostID)
	host, hostExists := state.Get[model.HostRow](tx, token.HostID)
	if !ok || !hostExists || machine.ID != token.MachineID || IsBeingDestroyed(tx, machine.ID) {
		return nil, model.Errorf(model.Forbidden,
			"the machine of this enrollment token was deleted: provision its host again, and use the new token")
	}

	if _, hasAgent := state.Find[model.Agent](tx, model.AgentOfHost(host.ID)); hasAgent || !machine.Provisioning {
		return nil, model.Errorf(model.Conflict, "the machine of host %q has an agent already", host.Name)
	}

	// Set the properties and roles while the machine is still provisioning. The installation needs them, and they must
	// not queue changes of their own.
	if err := delivery.SetProperties(tx, host.ID, instances.InitialProperties(host, machine, facts)); err != nil {
		return nil, err
	}

	if err := delivery.PrepareInstallation(tx, host); err != nil {
		return nil, err
	}

	machine, _ = state.Edit[model.MachineRow](tx, token.HostID) // SetProperties has modified the row
	if err := markProvisioned(tx, machine); err != nil {
		return nil, err
	}

	if err := endWaitForAgent(tx, machine); err != nil {
		return nil, err
	}

	if err := delivery.InstallAll(tx, host.ID); err != nil {
		return nil, err
	}

	if err := notify.Host(tx, model.OtherLogOf, model.NoticeProvisioned, host.ID,
		"provisioned: the machine runs and its agent has enrolled"); err != nil {
		return nil, err
	}

	// If the installation queued any changes, record where they end, so that a rollout that provisions the host can
	// wait for them.
	counter, ok := state.Get[model.ChangeCounter](tx, host.ID)
	if !ok || !state.Any[model.Change](tx, model.OpenChangesOf(host.ID)) {
		return host, nil
	}

	machine.Installs = counter.Next
	return host, state.Put(tx, machine)
}

// markProvisioned stores a machine as running and no longer provisioning.
func markProvisioned(tx *state.Tx, i *model.MachineRow) error {
	i.Provisioning = false
	i.TokenHolder = ""
	i.State = model.MachineRunning
	i.Error = ""
	i.Gone = false
	i.Version++
	return state.Put(tx, i)
}

// endWaitForAgent finishes a machine's work if it was only waiting for the agent, or had failed. If the driver still
// has something to do, the work continues.
func endWaitForAgent(tx *state.Tx, i *model.MachineRow) error {
	w, ok := state.Edit[model.MachineWork](tx, i.ID)
	switch {
	case !ok:
		return beginCleanUp(tx, i)
	case w.Failed, w.Provisions() && (w.Step == model.StepBoot || w.Step == model.StepEnroll):
		return finishProvisioning(tx, w, i)
	}

	return nil
}

// Machines lists the pending and failed work on an organization's machines, oldest first.
func Machines(r state.Reader, orgID string) []model.MachineOperation {
	rows := slices.Clone(state.List[model.MachineWork](r, model.MachineWorkOf(orgID)))
	slices.SortFunc(rows, func(a, b *model.MachineWork) int {
		return cmp.Or(a.Begun.Compare(b.Begun), cmp.Compare(a.MachineID, b.MachineID))
	})
	out := []model.MachineOperation{}
	for _, w := range rows {
		out = append(out, DescribeMachine(r, w))
	}

	return out
}

// DescribeMachine returns the document of the work on a machine.
func DescribeMachine(r state.Reader, w *model.MachineWork) model.MachineOperation {
	doc := model.MachineOperation{
		ID:           w.MachineID,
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

// machineWork returns a modifiable copy of the work on the machine with the given id. It can fail with a NotFound
// error.
func machineWork(tx *state.Tx, orgID, id string) (*model.MachineWork, error) {
	w, ok := state.Edit[model.MachineWork](tx, id)
	if !ok || w.OrgID != orgID {
		return nil, model.Errorf(model.NotFound, "there is no work on a machine %q", id)
	}

	return w, nil
}

// RetryMachine retries failed or waiting work immediately. It can fail with a NotFound error, or a Conflict error if
// the work would change an observed host.
func RetryMachine(tx *state.Tx, orgID, id string) (*model.MachineWork, error) {
	w, err := machineWork(tx, orgID, id)
	if err != nil {
		return nil, err
	}

	// The work may be older than the host's mode. Work on a machine that the host no longer has doesn't concern it.
	host, ok := state.Get[model.HostRow](tx, w.HostID)
	if ok && machineOfWork(tx, w) != nil && w.Do != model.ActionCleanUp && w.Do != model.ActionAttach {
		if err := instances.CheckManaged(host); err != nil {
			return nil, err
		}
	}

	return w, retryWork(tx, w)
}
