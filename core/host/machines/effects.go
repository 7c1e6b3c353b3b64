package machines

import (
	"cmp"
	"slices"

	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// laterDestruction is a note that the machine of the host with this ID will be destroyed by a later transaction.
type laterDestruction string

// NoteDestruction adds the destruction of a host's machine to Effects, for an action that starts it later.
func NoteDestruction(tx *state.Tx, hostID string) { tx.Note(laterDestruction(hostID)) }

// Effects describes what a transaction asks drivers to do, sorted by host. It omits the hosts for which mayRead returns
// false. driver looks up a driver by its class name.
func Effects(
	tx *state.Tx, mayRead func(*model.HostRow) bool, driver func(class string) (DriverInfo, bool),
) (effects []model.PlanMachine) {
	for hostID, work := range requestedWork(tx) {
		host, hasHost := state.Get[model.HostRow](tx, hostID)
		platform, hasPlatform := state.Get[model.PlatformRow](tx, work.PlatformID)
		if !hasHost || !hasPlatform || !mayRead(host) {
			continue
		}

		effect := model.PlanMachine{
			Host:   lookup.HostPath(tx, host),
			Action: work.Do,
			HostID: hostID,
			Effect: virtualEffect(work.Do) + " on platform " + platform.Name,
		}
		isCreateOrDestroy := work.Do == model.ActionCreate || work.Do == model.ActionDestroy
		if info, _ := driver(platform.Document.Driver.ClassName); info.Physical && isCreateOrDestroy {
			// Destroying a server that was never started leaves its BMC alone.
			_, hasInstance := state.Get[model.MachineRow](tx, hostID)
			effect.UsesBMC = hasInstance && powerAddress(tx, host.OrgID, hostID) != ""
			effect.Effect = physicalEffect(work.Do, effect.UsesBMC)
		}

		if platform.Document.Driver.ClassName == model.FreeDriver && work.Do == model.ActionDestroy {
			effect.Effect = "forget its machine, and leave it running"
		}

		effect.Effect += timingText(tx, work)
		effects = append(effects, effect)
	}

	slices.SortFunc(effects, func(a, b model.PlanMachine) int { return cmp.Compare(a.Host, b.Host) })
	return effects
}

// timingText returns the end of a sentence about work, which says what it has to wait for.
func timingText(tx *state.Tx, work *model.MachineWork) (text string) {
	if IsRebuilt(tx, work.HostID) && !work.ErasesServer {
		text = ", after destroying its present machine and disks"
	}

	switch {
	case AwaitsRelease(tx, work):
		text += ", once the other hosts have this change"
	case work.IsPostponed():
		text += ", once the rest of the site is applied"
	}

	return text
}

// requestedWork returns what a transaction asks drivers to do, now or later, by host ID.
func requestedWork(tx *state.Tx) map[string]*model.MachineWork {
	byHost := map[string]*model.MachineWork{}
	for _, hostID := range state.Notes[laterDestruction](tx) {
		if machine, ok := state.Get[model.MachineRow](tx, string(hostID)); ok {
			byHost[machine.HostID] = &model.MachineWork{Do: model.ActionDestroy, PlatformID: machine.PlatformID}
		}
	}

	for _, change := range state.Changed[model.MachineWork](tx) {
		work := change.New
		if work == nil || !work.Blocks() || work.Do == model.ActionAttach {
			continue
		}

		// The creation stands for both halves of a rebuild.
		if byHost[work.HostID] == nil || work.Do != model.ActionDestroy {
			byHost[work.HostID] = work
		}
	}

	return byHost
}

func virtualEffect(action model.MachineAction) string {
	switch action {
	case model.ActionCreate:
		return "create a machine"
	case model.ActionDestroy:
		return "destroy its machine and disks"
	case model.ActionOff:
		return "cut the power of its machine"
	case model.ActionImage:
		return "restart its machine if necessary, to create an image"
	}

	return string(action) + " its machine"
}

func physicalEffect(action model.MachineAction, usesBMC bool) string {
	switch {
	case action == model.ActionCreate && usesBMC:
		return "reset or start the server through its BMC, and erase its disk"
	case action == model.ActionCreate:
		return "erase the server's disk when it boots from the network"
	case usesBMC:
		return "cut the server's power through its BMC, and keep its disks"
	}

	return "forget the server, without turning it off or erasing its disks"
}
