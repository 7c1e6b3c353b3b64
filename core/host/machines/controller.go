package machines

import (
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// powerAddress returns the address of the BMC in a host's settings, in lower case, or "" if there is none.
func powerAddress(r state.Reader, orgID, hostID string) string {
	attachment, _, err := lookup.PlatformOf(r, orgID, hostID)
	if err != nil {
		return ""
	}

	address, _ := resolve.KeyForDriver(r, lookup.OwnerOf(attachment), model.PowerAddress)
	if isEmpty(address.Value) {
		return ""
	}

	return strings.ToLower(strings.Trim(string(address.Value), `" `))
}

// CheckController returns a Conflict error if the BMC in a host's settings belongs to another machine of the
// organization. ids identify what the driver has found at the BMC's address. isClaimed reports whether the host's
// machine has claimed that BMC already. It may read all the organization's machines, so r should be untracked.
func CheckController(r state.Reader, orgID, hostID string, ids []string) (isClaimed bool, err error) {
	if err := checkNotClaimed(r, orgID, hostID, ids); err != nil {
		return false, err
	}

	address := powerAddress(r, orgID, hostID)
	own, ok := state.Get[model.MachineRow](r, hostID)
	if ok && own.Controller.Address == address && slices.Equal(own.Controller.IDs, ids) {
		return true, nil
	}

	// A machine in service may have a BMC that Muster has never used, because it was enrolled with a token or was given
	// the address later. Only its setting identifies that BMC.
	for _, other := range state.List[model.MachineRow](r, model.MachinesOf(orgID)) {
		isVirtual := other.Handle != "" && len(other.Addresses) == 0
		if other.HostID != hostID && !other.Provisioning && !isVirtual && powerAddress(r, orgID, other.HostID) == address {
			return false, errControllerTaken()
		}
	}

	return false, nil
}

// ClaimController reserves a BMC for a host's machine, after CheckController. It returns a Conflict error if another
// machine has claimed the BMC in the meantime.
func ClaimController(tx *state.Tx, orgID, hostID string, ids []string) error {
	if err := checkNotClaimed(tx, orgID, hostID, ids); err != nil {
		return err
	}

	machine, ok := state.Edit[model.MachineRow](tx, hostID)
	if !ok {
		return model.Errorf(model.Conflict, "the host no longer has a machine")
	}

	machine.Controller = model.Controller{Address: powerAddress(tx, orgID, hostID), IDs: ids}
	return state.Put(tx, machine)
}

func checkNotClaimed(r state.Reader, orgID, hostID string, ids []string) error {
	for _, id := range ids {
		for _, other := range state.List[model.MachineRow](r, model.WithController(orgID, id)) {
			// A claim ends when its host gets another address, so that addresses can be reassigned.
			if other.HostID != hostID && other.Controller.Address == powerAddress(r, orgID, other.HostID) {
				return errControllerTaken()
			}
		}
	}

	return nil
}

// errControllerTaken does not name the other host, because the user may not have permission to see it.
func errControllerTaken() error {
	return model.Errorf(model.Conflict,
		"%s: this BMC belongs to the machine of another host: correct the address, or destroy or forget that machine",
		model.PowerAddress)
}
