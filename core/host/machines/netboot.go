package machines

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/core/change/resolve"
	"github.com/muster-hq/muster/core/change/revision"
	"github.com/muster-hq/muster/core/host/inventory"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/core/record/notify"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// maxInstallations is how many times a machine may boot its installer for one provisioning request.
const maxInstallations = 2

// CheckAddresses returns an error if another machine of the organization was provisioned with one of this machine's MAC
// addresses. The error does not name that machine, because the user may not have permission to see it. It can fail with
// a Conflict error.
//
// Other organizations don't matter, because each network boot service installs for one organization only.
func CheckAddresses(r state.Reader, orgID, machineID string, addresses []string) error {
	for _, mac := range addresses {
		if other, ok := state.Find[model.MachineRow](r, model.WithAddress(orgID, mac)); ok && other.ID != machineID {
			return errAddressTaken(mac)
		}
	}

	return nil
}

// CheckReportedAddresses returns a Conflict error if the agent of another machine of the organization reports one of
// this machine's MAC addresses. It reads the facts of all the organization's hosts, so r should be untracked.
func CheckReportedAddresses(r state.Reader, orgID, machineID string, addresses []string) error {
	if len(addresses) == 0 {
		return nil
	}

	for _, other := range state.List[model.MachineRow](r, model.MachinesOf(orgID)) {
		if other.ID == machineID {
			continue
		}

		reported := slices.Clone(other.Properties)
		for name, value := range inventory.FactsOf(r, other.HostID) {
			reported = append(reported, model.Property{Key: name, Value: value})
		}

		for _, property := range reported {
			isAddress := property.Key == "mac" || strings.HasPrefix(property.Key, "mac.")
			if mac := strings.ToLower(property.Value); isAddress && slices.Contains(addresses, mac) {
				return errAddressTaken(mac)
			}
		}
	}

	return nil
}

func errAddressTaken(mac string) error {
	return model.Errorf(model.Conflict,
		"mac_address: %s belongs to the machine of another host: correct it, or destroy or forget that machine", mac)
}

// AwaitedBoot returns a machine's work, and reports whether that work is waiting for the machine to boot its installer
// from the network.
func AwaitedBoot(r state.Reader, i *model.MachineRow) (*model.MachineWork, bool) {
	w, ok := state.Get[model.MachineWork](r, i.ID)
	if !ok || !i.Provisioning || IsRevoked(r, w) {
		return w, false
	}

	creating := w.Do == model.ActionCreate && w.Step == model.StepCall && !w.Failed
	installerEnded := w.Installer == "done" || w.Installer == "failed"
	return w, creating && !installerEnded && lookup.OrganizationExists(r, i.OrgID) && !lookup.Suspended(r, i.OrgID)
}

// NetworkBoot is a request of a machine that boots from the network.
type NetworkBoot struct {
	MAC, From string
	ID        string // the same for the repeated requests of one boot
	Failed    bool   // the machine could not start the installer that this boot got
}

// RecordNetworkBoot records a network boot of a machine, and reports whether the machine should receive the installer.
// Repeated requests of the same boot count once. The provisioning fails if the machine cannot start the installer, or
// boots it more than maxInstallations times, which would otherwise reinstall it forever.
func RecordNetworkBoot(tx *state.Tx, orgID, machineID string, boot NetworkBoot) (install bool, err error) {
	stored, ok := state.Find[model.MachineRow](tx, model.WithAddress(orgID, boot.MAC))
	if !ok || stored.ID != machineID {
		return false, nil
	}

	if _, ok := AwaitedBoot(tx, stored); !ok {
		return false, nil
	}

	work, _ := state.Edit[model.MachineWork](tx, machineID)
	machine := machineOfWork(tx, work)
	fail := func(text string) (bool, error) {
		return false, recordFailure(tx, work, machine, DriverResult{
			Error: text + ", then provision the host again",
			Final: true,
		})
	}

	// The machine may have enrolled as another host since the provisioning began.
	if err := CheckReportedAddresses(tx.Untracked(), orgID, machineID, stored.Addresses); err != nil {
		return fail(err.Error())
	}

	switch repeated := slices.Contains(work.Boots, boot.ID); {
	case repeated && boot.Failed:
		return fail("the machine could not download or start the installer: " +
			"check that it reaches the distribution's mirror, and the paths vmlinuzPath and initrdPath")
	case repeated, boot.Failed:
		// Repeat the answer for a known boot. Ignore a failure report for an unknown one.
		return repeated, nil
	case len(work.Boots) >= maxInstallations:
		return fail(fmt.Sprintf("the machine has started the installer %d times without reporting done, "+
			"so it now boots from its disk: look at its screen, "+
			"check that the answer file reports to ${_report_url}/done", len(work.Boots)))
	}

	// This is a new installation, so forget the previous installer's reports, and restart the time limit.
	work.Boots = append(slices.Clone(work.Boots), boot.ID)
	work.InstallerState = model.InstallerState{}
	work.Console = ""
	work.Since = tx.Now()
	text := fmt.Sprintf("%s (%s) boots the installer: installation %d of at most %d",
		boot.MAC, boot.From, len(work.Boots), maxInstallations)
	return true, errors.Join(notify.MachineNote(tx, machine, stageInstall, text), state.Put(tx, work))
}

// AwaitsFirmware returns the work that is waiting for the machine with a MAC address to boot its installer, unless an
// unsupported firmware has been recorded for that work already.
func AwaitsFirmware(r state.Reader, orgID, mac string) (*model.MachineWork, bool) {
	machine, ok := state.Find[model.MachineRow](r, model.WithAddress(orgID, mac))
	if !ok {
		return nil, false
	}

	work, isAwaited := AwaitedBoot(r, machine)
	return work, isAwaited && work.Firmware == ""
}

// RecordUnsupportedFirmware warns in a machine's timeline that it has tried to boot with a firmware that Muster cannot
// serve. Anyone on the network can cause this, so it warns only once for each request to provision the host.
func RecordUnsupportedFirmware(tx *state.Tx, orgID, mac, firmware string) error {
	stored, ok := AwaitsFirmware(tx, orgID, mac)
	if !ok {
		return nil
	}

	work := *stored
	work.Firmware = firmware
	warning := model.MachineEntry{
		MachineID: work.MachineID,
		Step:      stageInstall,
		Result:    model.StepWarning,
		Text: mac + " tried to boot with unsupported firmware, " + firmware +
			": boot an x86-64 server with PXE or UEFI HTTP boot",
	}

	return errors.Join(notify.MachineEntry(tx, work.HostID, warning), state.Put(tx, &work))
}

// PowerSettings returns the effective settings for the power control (BMC) of a host's machine. It returns Conflict if
// the password is set at a broader level than the address. Otherwise a user who may only change one host or environment
// could have a shared password sent to an address of their choice. It returns NotFound if the host has no platform.
func PowerSettings(r state.Reader, orgID, hostID string) (map[string]json.RawMessage, error) {
	attachment, _, err := lookup.PlatformOf(r, orgID, hostID)
	if err != nil {
		return nil, err
	}

	owner := lookup.OwnerOf(attachment)
	all, err := resolve.ForDriver(r, owner)
	if err != nil {
		return nil, err
	}

	out := map[string]json.RawMessage{}
	for _, e := range all {
		if strings.HasPrefix(e.Key, model.PowerPrefix) {
			out[e.Key] = e.Value
		}
	}

	view := revision.ViewOf(r, hostID)
	chain := resolve.ChainOf(view, owner)
	address := resolve.ActiveSetting(view, chain, model.PowerAddress)
	password := resolve.ActiveSetting(view, chain, model.PowerPassword)

	// A nil password with a value comes from the default of the platform's parameter, which breadth ranks as broadest.
	if address != nil && (password != nil || !isEmpty(out[model.PowerPassword])) && breadth(password) > breadth(address) {
		return nil, model.Errorf(model.Conflict, "%s: set it where %s is set, as a value or as a link to the shared one",
			model.PowerPassword, model.PowerAddress)
	}

	return out, nil
}

// breadth ranks a setting by how many hosts it applies to, from 0 for one host to 2 for the whole organization. nil
// stands for the default of the platform's parameter.
func breadth(s *model.SettingRow) int {
	switch {
	case s == nil, s.Owner.Level == model.LevelPlatform, s.Owner.Level == model.LevelOrganization:
		return 2
	case s.Owner.Level == model.LevelHost, s.Owner.Level == model.LevelPlatformContext:
		return 0
	}

	return 1
}

func isEmpty(value json.RawMessage) bool {
	return slices.Contains([]string{"", `""`, "null"}, string(value))
}

// checkHasPowerControl returns Conflict for a machine that boots from the network and has no BMC.
func checkHasPowerControl(r state.Reader, h *model.HostRow, i *model.MachineRow) error {
	if len(i.Addresses) == 0 {
		return nil
	}

	all, err := PowerSettings(r, h.OrgID, h.ID)
	if kind := all[model.PowerType]; err == nil && (isEmpty(kind) || string(kind) == `"none"`) {
		return model.Errorf(model.Conflict,
			"the machine of host %q has no power control: set %s to ipmi or redfish, or use its power button",
			h.Name, model.PowerType)
	}

	return err
}
