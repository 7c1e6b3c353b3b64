package machines

import (
	"cmp"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/host/instances"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/slicesx"
)

// Power asks the driver to start, stop, power off, reboot, pause or resume a host's machine (contract section 4.1).
// driver looks up a driver by its class name. It can fail with a NotFound error, or a Conflict error if the driver does
// not support the action, the machine's state does not allow it, the machine is locked, or other work is in progress.
func Power(
	tx *state.Tx,
	orgID, hostID string,
	action model.MachineAction,
	driver func(class string) (DriverInfo, bool),
) error {
	// Resuming is the only action that is allowed while a machine is being provisioned.
	if action == model.ActionResume {
		if work := bootingWork(tx, orgID, hostID, driver); work != nil {
			return resumeBoot(tx, work)
		}
	}

	machine, host, platform, info, err := drivenMachine(tx, orgID, hostID, driver)
	if err != nil {
		return err
	}

	if !info.Power {
		return model.Errorf(model.Conflict,
			"platform %q (%s) has no power actions: use muster reboot, or the machine's own", platform.Name, info.Name)
	}

	if slices.Contains(info.Lacks, action) {
		return model.Errorf(model.Conflict, "platform %q (%s) does not have the action %s", platform.Name, info.Name, action)
	}

	if err := checkPowerAction(tx, host, machine, action); err != nil {
		return err
	}

	if action == model.ActionStart {
		machine.State = model.MachineStarting
	}

	machine.Error = ""
	machine.Version++
	if err := state.Put(tx, machine); err != nil {
		return err
	}

	return beginWork(tx, host, machine, platform.Document.Driver.ClassName,
		model.MachineWork{Do: action, Step: model.StepCall})
}

// checkPowerAction returns Conflict unless a machine's power control, lock, state and current work all allow an action.
func checkPowerAction(
	tx *state.Tx, host *model.HostRow, machine *model.MachineRow, action model.MachineAction,
) error {
	if err := checkHasPowerControl(tx, host, machine); err != nil {
		return err
	}

	if action == model.ActionStop || action == model.ActionOff || action == model.ActionReboot {
		if err := machine.Lock.CheckUnlocked("the instance"); err != nil {
			return err
		}
	}

	if from := powerFrom(action); !slices.Contains(from, machine.State) {
		return model.Errorf(model.Conflict, "the machine of host %q is %s: to %s, it must be %s",
			host.Name, machine.State, powerPhrase(action), joinStates(from))
	}

	// Powering off may interrupt a graceful stop or reboot that is waiting for the machine.
	work, hasWork := state.Get[model.MachineWork](tx, machine.ID)
	shuttingDown := hasWork && (work.Do == model.ActionStop || work.Do == model.ActionReboot) &&
		work.Step == model.StepBoot
	if shuttingDown && action == model.ActionOff {
		return nil
	}

	return checkIdle(tx, host, machine)
}

// bootingWork returns a modifiable copy of a machine's provisioning work, if the machine has already been started and
// its driver can resume it. Otherwise it returns nil.
func bootingWork(tx *state.Tx, orgID, hostID string, driver func(string) (DriverInfo, bool)) *model.MachineWork {
	i, err := instances.Edit(tx, orgID, hostID)
	if err != nil || !i.Provisioning {
		return nil
	}

	w, hasWork := state.Edit[model.MachineWork](tx, i.ID)
	p, hasPlatform := state.Get[model.PlatformRow](tx, i.PlatformID)
	booting := hasWork && w.Provisions() && !w.Failed && !w.Since.IsZero()
	if !booting || !hasPlatform {
		return nil
	}

	if info, _ := driver(p.Document.Driver.ClassName); !info.Power || slices.Contains(info.Lacks, model.ActionResume) {
		return nil
	}

	return w
}

// resumeBoot asks the driver to resume a machine that was paused during provisioning, and restarts the time limit for
// its enrollment.
func resumeBoot(tx *state.Tx, w *model.MachineWork) error {
	if err := beginStage(tx, w, string(model.ActionResume)); err != nil {
		return err
	}

	w.Since = tx.Now()
	return restartWork(tx, w)
}

// drivenMachine looks up everything that a request to a machine's driver needs, such as a power action: a modifiable
// copy of the host's machine, the host, the platform and the driver's capabilities. It returns a NotFound error if the
// host or its machine does not exist. It returns a Conflict error if no platform created the machine, the machine is
// gone or still being provisioned, or this server lacks the driver.
func drivenMachine(
	tx *state.Tx, orgID, hostID string, driver func(string) (DriverInfo, bool),
) (machine *model.MachineRow, host *model.HostRow, platform *model.PlatformRow, info DriverInfo, err error) {
	if machine, err = instances.Edit(tx, orgID, hostID); err != nil {
		return nil, nil, nil, info, err
	}

	if host, err = lookup.ByID[model.HostRow](tx, orgID, hostID); err != nil {
		return nil, nil, nil, info, err
	}

	platform, ok := state.Get[model.PlatformRow](tx, machine.PlatformID)
	work, hasWork := state.Get[model.MachineWork](tx, machine.ID)
	switch {
	case !ok:
		return nil, nil, nil, info, model.Errorf(model.Conflict,
			"the machine of host %q was not made by a platform: use muster reboot, or the machine's own power actions",
			host.Name)
	case machine.Gone:
		return nil, nil, nil, info, model.Errorf(model.Conflict, "host %q: %s", host.Name, DeletedOnPlatform)
	case machine.Provisioning && hasWork && work.Provisions():
		return nil, nil, nil, info, model.Errorf(model.Conflict,
			"host %q is being provisioned (step %s, since %s): wait until it is ready, or destroy its machine",
			host.Name, work.Stage, model.FormatTime(work.Begun))
	}

	if info, ok = driver(platform.Document.Driver.ClassName); !ok {
		return nil, nil, nil, info, errNoDriver(platform)
	}

	return machine, host, platform, info, nil
}

// checkIdle returns Conflict while work on a machine is in progress.
func checkIdle(tx *state.Tx, h *model.HostRow, i *model.MachineRow) error {
	if w, ok := state.Get[model.MachineWork](tx, i.ID); ok && w.Blocks() {
		return model.Errorf(model.Conflict, "%s of the machine of host %q is in progress since %s, at step %s: wait for it",
			w.Do, h.Name, model.FormatTime(w.Begun), w.Stage)
	}

	return nil
}

// powerFrom returns the states in which an action is possible.
func powerFrom(do model.MachineAction) []model.MachineState {
	switch do {
	case model.ActionStart:
		return []model.MachineState{model.MachineStopped, model.MachineError}
	case model.ActionResume:
		return []model.MachineState{model.MachinePaused}
	case model.ActionOff:
		return []model.MachineState{model.MachineRunning, model.MachinePaused, model.MachineStarting, model.MachineError}
	}

	return []model.MachineState{model.MachineRunning} // pause, stop, reboot
}

// StateAfter returns the state to which an action leads.
func StateAfter(do model.MachineAction) model.MachineState {
	switch do {
	case model.ActionStart, model.ActionResume, model.ActionReboot:
		return model.MachineRunning
	case model.ActionPause:
		return model.MachinePaused
	}

	return model.MachineStopped
}

func joinStates(states []model.MachineState) string {
	texts := slicesx.Map(states, func(s model.MachineState) string { return string(s) })
	return strings.Join(texts, " or ")
}

// CreateImage asks the driver to create a disk image of a host's machine, and optionally a distribution that uses the
// image. The image is named after the host by default. It can fail with a NotFound error, an Invalid error if the name
// is invalid, or a Conflict error if the machine is agentless, observed, busy or locked, the driver does not support
// images, or the distribution's name is taken.
func CreateImage(
	tx *state.Tx,
	orgID, hostID string,
	image model.Image,
	driver func(class string) (DriverInfo, bool),
) error {
	machine, host, platform, info, err := drivenMachine(tx, orgID, hostID, driver)
	if err != nil {
		return err
	}

	if err := instances.CheckManaged(host); err != nil { // the driver shuts the machine down
		return err
	}

	if machine.Agentless {
		return model.Errorf(model.Conflict,
			"Muster cannot make an image of host %q, because %s: only the agent's package deletes the identity of a copy. "+
				"Prepare the machine yourself, for Windows with sysprep, and copy its disk on the platform",
			host.Name, model.NoAgent)
	}

	if !info.Images {
		return model.Errorf(model.Conflict, "platform %q (%s) makes no images", platform.Name, info.Name)
	}

	image.Name = cmp.Or(image.Name, host.Name)

	if err := model.CheckName("image", image.Name); err != nil {
		return err
	}

	if image.CreateDistribution {
		if _, err := lookup.ByName[model.DistributionRow](tx, orgID, image.Name); err == nil {
			return model.NameTaken("distribution", image.Name)
		}
	}

	if err := checkIdle(tx, host, machine); err != nil {
		return err
	}

	// The driver shuts a running machine down first, which a lock forbids.
	if err := machine.Lock.CheckUnlocked("the instance"); err != nil && machine.State != model.MachineStopped {
		return err
	}

	image.ID = model.NewID() // lets the driver tell a repeated call from a second request
	return beginWork(tx, host, machine, platform.Document.Driver.ClassName, model.MachineWork{
		Do:    model.ActionImage,
		Step:  model.StepCall,
		Image: &image,
	})
}

// powerPhrase returns an action as part of a sentence.
func powerPhrase(do model.MachineAction) string {
	if do == model.ActionOff {
		return "power it off"
	}

	return string(do) + " it"
}
