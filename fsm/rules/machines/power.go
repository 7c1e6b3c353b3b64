package machines

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/instances"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/state"
)

// Power starts a power action (contract section 4.1). Errors: NotFound, Conflict (the action does not match the state,
// the instance is locked, other work is in progress, the driver has no power actions).
func Power(
	tx *state.Tx,
	orgID, hostID string,
	do model.MachineAction,
	driver func(class string) (DriverInfo, bool),
) error {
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

	w, hasWork := state.Get[model.MachineWork](tx, i.ID)
	forcesShutdown := hasWork && (w.Do == model.ActionStop || w.Do == model.ActionReboot) &&
		w.Step == model.StepBoot && do == model.ActionOff
	if err := checkIdle(tx, h, i); err != nil && !forcesShutdown {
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

// bootingWork returns, for a change, the provisioning of a machine that has been started and has power actions; or nil.
func bootingWork(tx *state.Tx, orgID, hostID string, driver func(string) (DriverInfo, bool)) *model.MachineWork {
	i, err := instances.Edit(tx, orgID, hostID)
	if err != nil || !i.Provisioning {
		return nil
	}

	w, hasWork := state.Edit[model.MachineWork](tx, i.ID)
	p, hasPlatform := state.Get[model.PlatformRow](tx, i.PlatformID)
	if !hasWork || !hasPlatform || !w.Provisions() || w.Failed || w.Since.IsZero() {
		return nil
	}

	if info, _ := driver(p.Document.Driver.ClassName); !info.Power || slices.Contains(info.Lacks, model.ActionResume) {
		return nil
	}

	return w
}

// resumeBoot makes a provisioning resume its machine. The time limit of the enrollment starts again.
func resumeBoot(tx *state.Tx, w *model.MachineWork) error {
	if err := beginStage(tx, w, string(model.ActionResume)); err != nil {
		return err
	}

	w.Since = tx.Now()
	return restartWork(tx, w)
}

// drivenMachine returns the machine of a host with its platform and driver. Errors: NotFound, Conflict (no driver made
// it, it is being provisioned).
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

// CreateImage starts to make an image of a machine. The default name is that of the host. The errors are those of
// Power.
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
			"Muster cannot make an image of host %q, since %s: only the agent's package deletes the identity of a copy. "+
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

	// The driver shuts it down.
	if err := i.Lock.CheckUnlocked("the instance"); err != nil && i.State != model.InstanceStopped {
		return err
	}

	image.ID = model.NewID() // tells a repeated call from a second request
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
