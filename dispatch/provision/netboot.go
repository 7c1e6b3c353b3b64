package provision

import (
	"context"
	"encoding/json"
	"errors"
	"maps"
	"strings"
	"time"

	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// bootViewTimeout is how long a machine that boots waits for a leader, before the node's own state decides.
const bootViewTimeout = 3 * time.Second

// BootScript decides what a machine does when it boots from the network. It returns the installer's script if the
// machine is waiting to be installed, and nil if the machine should boot from its disk. An unknown MAC address is
// noted, so that users can see the machine. organization is the name of the organization that owns the network. No
// other organization can install a machine there, or keep it from being installed.
//
// It works on every node, and falls back to the local state if there is no leader. Only an installation needs a leader,
// because it is committed before the script is returned.
func (d DriverQueries) BootScript(
	ctx context.Context, store Store, organization string, req drivers.BootRequest,
) ([]byte, error) {
	viewCtx, cancel := context.WithTimeout(ctx, bootViewTimeout)
	defer cancel()

	view, err := d.View(viewCtx)
	if err != nil {
		view = store.Local()
	}

	org, err := lookup.OrganizationByName(view, organization)
	if err != nil {
		return nil, nil // the organization may not have been created yet
	}

	machine, known := state.Find[model.MachineRow](view, model.WithAddress(org.ID, req.MAC))
	if !known {
		if d.Boots != nil {
			d.Boots.Note(organization, unknownBoot(req, time.Now()))
		}

		return nil, nil
	}

	work, awaited := machines.AwaitedBoot(view, machine)
	if !awaited {
		return nil, nil
	}

	// Build the script first, so that an installation is recorded only if the machine can get it.
	script, err := d.installerScript(ctx, view, work, req)
	if err != nil {
		return nil, err
	}

	// The view may be stale, and installing overwrites the disk, so the transaction has the last word.
	install := false
	err = store.Update(ctx, func(tx *state.Tx) (err error) {
		tx.SetActor("installer")
		install, err = machines.RecordNetworkBoot(tx, org.ID, machine.ID, machines.NetworkBoot{
			MAC:    req.MAC,
			From:   req.From.String(),
			ID:     req.ID,
			Failed: req.Failed,
		})

		return err
	})
	if err != nil || !install {
		return nil, err
	}

	return script, nil
}

func (d DriverQueries) installerScript(
	ctx context.Context, r state.Reader, w *model.MachineWork, req drivers.BootRequest,
) ([]byte, error) {
	driver, call, err := d.callOf(r, w)
	if err != nil {
		return nil, err
	}

	booter, ok := driver.(drivers.Booter)
	if !ok {
		return nil, model.Errorf(model.Conflict, "the machines of %s do not boot from the network", w.Class)
	}

	s, err := d.spec(r, w)
	if err != nil {
		return nil, err
	}

	return booter.Boot(ctx, call, s, req)
}

// claimAddresses returns the MAC addresses in the handle of a machine, or an error if another machine holds one of
// them.
func claimAddresses(r state.Reader, driver drivers.Driver, orgID, machineID, handle string) ([]string, error) {
	booter, ok := driver.(drivers.Booter)
	if !ok {
		return nil, nil
	}

	addresses := booter.Addresses(handle)
	if err := machines.CheckAddresses(r, orgID, machineID, addresses); err != nil {
		return nil, finalIfConflict(err)
	}

	return addresses, finalIfConflict(machines.CheckReportedAddresses(r, orgID, machineID, addresses))
}

// setPowerSettings replaces the power control settings in settings with the ones for w's machine.
func setPowerSettings(r state.Reader, w *model.MachineWork, settings map[string]json.RawMessage) error {
	power, err := machines.PowerSettings(r, w.OrgID, w.HostID)

	// A destruction that has outlived its machine's row uses no BMC, and its host may be gone.
	if machine, ok := state.Get[model.MachineRow](r, w.HostID); w.Do == model.ActionDestroy &&
		(!ok || machine.ID != w.MachineID) {
		power = nil
		err = nil
	}

	maps.DeleteFunc(settings, func(key string, _ json.RawMessage) bool {
		return strings.HasPrefix(key, model.PowerPrefix)
	})
	maps.Copy(settings, power)
	return err
}

// claimController implements drivers.Call.ClaimController for a job.
func (a *attempt) claimController(ctx context.Context, ids []string) error {
	isClaimed, err := machines.CheckController(a.view, a.w.OrgID, a.w.HostID, ids)
	if err != nil || isClaimed {
		return finalIfConflict(err)
	}

	err = a.update(ctx, func(tx *state.Tx) error {
		if _, isCurrent := a.work(tx); !isCurrent {
			return errors.New("the work on the machine was replaced")
		}

		return machines.ClaimController(tx, a.w.OrgID, a.w.HostID, ids)
	})

	return finalIfConflict(err)
}

func finalIfConflict(err error) error {
	if err != nil && model.CodeOf(err) == model.Conflict {
		return drivers.Final(err)
	}

	return err
}

// IsOn asks the BMC of a host whether its machine has power. It returns an error if the host has no BMC.
func (d DriverQueries) IsOn(ctx context.Context, r state.Reader, orgID, hostID string) (bool, error) {
	_, platform, err := lookup.PlatformOf(r, orgID, hostID)
	if err != nil {
		return false, err
	}

	driver, call, err := d.platformCall(r, platform, hostID)
	if err != nil {
		return false, err
	}

	booter, ok := driver.(drivers.Booter)
	if !ok {
		return false, errors.New("the machine has no BMC")
	}

	return booter.IsOn(ctx, call)
}

// RecordUnsupportedFirmware warns in the timeline of the machine with a MAC address that Muster cannot boot its
// firmware. It commits nothing unless the organization with the given name is waiting to install that machine.
func RecordUnsupportedFirmware(ctx context.Context, store Store, organization, mac, firmware string) error {
	view := store.Local()
	org, err := lookup.OrganizationByName(view, organization)
	if err != nil {
		return nil //nolint:nilerr // the organization may not have been created yet
	}

	if _, isAwaited := machines.AwaitsFirmware(view, org.ID, mac); !isAwaited {
		return nil
	}

	return store.Update(ctx, func(tx *state.Tx) error {
		tx.SetActor("installer")
		return machines.RecordUnsupportedFirmware(tx, org.ID, mac, firmware)
	})
}
