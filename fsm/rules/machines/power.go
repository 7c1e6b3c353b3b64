package machines

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// Power asks the driver to start, stop, power off, reboot, pause or resume a host's machine (contract section 4.1).
// driver looks up a driver by its class name. Errors: NotFound, Conflict (the driver does not support the action, the
// machine's state does not allow it, the instance is locked, or other work is in progress).
func Power(
	tx *state.Tx,
	orgID, hostID string,
	do model.MachineAction,
	driver func(class string) (DriverInfo, bool),
) error {
	// Resuming is the only action that is allowed while a machine is being provisioned.
	if do == model.ActionResume {
		if w := bootingWork(tx, orgID, hostID, driver); w != nil {
			return resumeBoot(tx, w)
		}
	}

	i, h, p, info, err := drivenMachine(tx, orgID, hostID, driver)
	if err != nil {
		return err
	}

	if !info.Power {
		return model.Errorf(model.Conflict,
			"platform %q (%s) has no power actions: use muster host reboot, or the machine's own", p.Name, info.Name)
	}

	if slices.Contains(info.Lacks, do) {
		return model.Errorf(model.Conflict, "platform %q (%s) does not have the action %s", p.Name, info.Name, do)
	}

	if err := checkPowerAction(tx, h, i, do); err != nil {
		return err
	}

	if do == model.ActionStart {
		i.State = model.InstanceStarting
	}

	i.Error = ""
	i.Version++
	if err := state.Put(tx, i); err != nil {
		return err
	}

	return beginWork(tx, h, i, p.Document.Driver.ClassName, model.MachineWork{Do: do, Step: model.StepCall})
}

// checkPowerAction returns Conflict unless a machine's power control, lock, state and current work all allow an action.
func checkPowerAction(tx *state.Tx, h *model.HostRow, i *model.InstanceRow, do model.MachineAction) error {
	if err := checkHasPowerControl(tx, h, i); err != nil {
		return err
	}

	if do == model.ActionStop || do == model.ActionOff || do == model.ActionReboot {
		if err := i.Lock.CheckUnlocked("the instance"); err != nil {
			return err
		}
	}

	if from := powerFrom(do); !slices.Contains(from, i.State) {
		return model.Errorf(model.Conflict, "the machine of host %q is %s: to %s, it must be %s",
			h.Name, i.State, powerPhrase(do), joinStates(from))
	}

	// Powering off may interrupt a graceful stop or reboot that is waiting for the machine.
	w, hasWork := state.Get[model.MachineWork](tx, i.ID)
	shuttingDown := hasWork && (w.Do == model.ActionStop || w.Do == model.ActionReboot) && w.Step == model.StepBoot
	if shuttingDown && do == model.ActionOff {
		return nil
	}

	return checkIdle(tx, h, i)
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

// drivenMachine returns a modifiable copy of a host's instance, with the host, platform and driver, for a request that
// needs the driver. Errors: NotFound, Conflict (no platform created the machine, it is gone, it is still being
// provisioned, or this server lacks the driver).
func drivenMachine(
	tx *state.Tx, orgID, hostID string, driver func(string) (DriverInfo, bool),
) (i *model.InstanceRow, h *model.HostRow, p *model.PlatformRow, info DriverInfo, err error) {
	if i, err = instances.Edit(tx, orgID, hostID); err != nil {
		return nil, nil, nil, info, err
	}

	if h, err = lookup.ByID[model.HostRow](tx, orgID, hostID); err != nil {
		return nil, nil, nil, info, err
	}

	p, ok := state.Get[model.PlatformRow](tx, i.PlatformID)
	w, hasWork := state.Get[model.MachineWork](tx, i.ID)
	switch {
	case !ok:
		return nil, nil, nil, info, model.Errorf(model.Conflict,
			"the machine of host %q was not made by a platform: use muster host reboot, or the machine's own power actions",
			h.Name)
	case i.Gone:
		return nil, nil, nil, info, model.Errorf(model.Conflict, "host %q: %s", h.Name, DeletedOnPlatform)
	case i.Provisioning && hasWork && w.Provisions():
		return nil, nil, nil, info, model.Errorf(model.Conflict,
			"host %q is being provisioned (step %s, since %s): wait until it is ready, or destroy its machine",
			h.Name, w.Stage, model.FormatTime(w.Begun))
	}

	if info, ok = driver(p.Document.Driver.ClassName); !ok {
		return nil, nil, nil, info, errNoDriver(p)
	}

	return i, h, p, info, nil
}

// checkIdle returns Conflict while work on a machine is in progress.
func checkIdle(tx *state.Tx, h *model.HostRow, i *model.InstanceRow) error {
	if w, ok := state.Get[model.MachineWork](tx, i.ID); ok && w.Blocks() {
		return model.Errorf(model.Conflict, "%s of the machine of host %q is in progress since %s, at step %s: wait for it",
			w.Do, h.Name, model.FormatTime(w.Begun), w.Stage)
	}

	return nil
}

// powerFrom returns the states in which an action is possible.
func powerFrom(do model.MachineAction) []model.InstanceState {
	switch do {
	case model.ActionStart:
		return []model.InstanceState{model.InstanceStopped, model.InstanceError}
	case model.ActionResume:
		return []model.InstanceState{model.InstancePaused}
	case model.ActionOff:
		return []model.InstanceState{model.InstanceRunning, model.InstancePaused, model.InstanceStarting, model.InstanceError}
	}

	return []model.InstanceState{model.InstanceRunning} // pause, stop, reboot
}

// StateAfter returns the state to which an action leads.
func StateAfter(do model.MachineAction) model.InstanceState {
	switch do {
	case model.ActionStart, model.ActionResume, model.ActionReboot:
		return model.InstanceRunning
	case model.ActionPause:
		return model.InstancePaused
	}

	return model.InstanceStopped
}

func joinStates(states []model.InstanceState) string {
	var texts []string
	for _, s := range states {
		texts = append(texts, string(s))
	}

	return strings.Join(texts, " or ")
}

// CreateImage asks the driver to create a disk image of a host's machine, and optionally a distribution that uses the
// image. The image is named after the host by default. Errors: NotFound, Invalid (the name), Conflict (the machine is
// agentless, busy or locked, the driver does not support images, or the distribution's name is taken).
func CreateImage(
	tx *state.Tx,
	orgID, hostID string,
	image model.Image,
	driver func(class string) (DriverInfo, bool),
) error {
	i, h, p, info, err := drivenMachine(tx, orgID, hostID, driver)
	if err != nil {
		return err
	}

	if i.Agentless {
		return model.Errorf(model.Conflict,
			"Muster cannot make an image of host %q, because %s: only the agent's package deletes the identity of a copy. "+
				"Prepare the machine yourself, for Windows with sysprep, and copy its disk on the platform", h.Name, model.NoAgent)
	}

	if !info.Images {
		return model.Errorf(model.Conflict, "platform %q (%s) makes no images", p.Name, info.Name)
	}

	if image.Name == "" {
		image.Name = h.Name
	}

	if err := model.CheckName("image", image.Name); err != nil {
		return err
	}

	if image.CreateDistribution {
		if _, err := lookup.ByName[model.DistributionRow](tx, orgID, image.Name); err == nil {
			return model.NameTaken("distribution", image.Name)
		}
	}

	if err := checkIdle(tx, h, i); err != nil {
		return err
	}

	// The driver shuts a running machine down first, which a lock forbids.
	if err := i.Lock.CheckUnlocked("the instance"); err != nil && i.State != model.InstanceStopped {
		return err
	}

	image.ID = model.NewID() // lets the driver tell a repeated call from a second request
	return beginWork(tx, h, i, p.Document.Driver.ClassName, model.MachineWork{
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
