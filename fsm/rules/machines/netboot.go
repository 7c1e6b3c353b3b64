package machines

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/rules/lookup"
	"github.com/muster-hq/muster/fsm/rules/notify"
	"github.com/muster-hq/muster/fsm/rules/plan"
	"github.com/muster-hq/muster/fsm/state"
)

// maxInstallations is how often a machine gets its installer for one request.
const maxInstallations = 2

// CheckAddresses returns an error if another machine of the cluster holds one of the MAC addresses of an instance. It
// does not name that machine, which the reader may have no right to see. Errors: Conflict, Unavailable (the machine is
// being destroyed).
func CheckAddresses(r state.Reader, instanceID string, addresses []string) error {
	for _, mac := range addresses {
		if other, ok := state.Find[model.InstanceRow](r, model.WithAddress(mac)); ok && other.ID != instanceID {
			return model.Errorf(model.Conflict,
				"mac_address: %s belongs to the machine of another host: correct it, or destroy or forget that machine", mac)
		}

		if len(state.Keys[model.MachineWork](r, model.WithAddress(mac))) > 0 {
			return model.Errorf(model.Unavailable,
				"mac_address: the previous machine with %s is still being destroyed: see muster machine operation list", mac)
		}
	}

	return nil
}

// AwaitedBoot returns the work that waits for a machine to start its installer from the network, if there is any.
func AwaitedBoot(r state.Reader, i *model.InstanceRow) (*model.MachineWork, bool) {
	w, ok := state.Get[model.MachineWork](r, i.ID)
	return w, ok && i.Provisioning && w.Do == model.ActionCreate && w.Step == model.StepCall && !w.Failed &&
		w.Installer != "done" && w.Installer != "failed" &&
		lookup.OrganizationThere(r, i.OrgID) && !lookup.Suspended(r, i.OrgID)
}

// NetworkBoot is a request of a machine that boots from the network.
type NetworkBoot struct {
	MAC, From string
	ID        string // the same for the repeated requests of one boot
	Failed    bool   // the machine could not start the installer that this boot got
}

// RecordNetworkBoot reports whether a boot of an instance gets the installer, and counts it. One boot too many fails
// the work.
func RecordNetworkBoot(tx *state.Tx, instanceID string, b NetworkBoot) (install bool, err error) {
	found, ok := state.Find[model.InstanceRow](tx, model.WithAddress(b.MAC))
	if !ok || found.ID != instanceID {
		return false, nil
	}

	if _, ok := AwaitedBoot(tx, found); !ok {
		return false, nil
	}

	w, _ := state.Edit[model.MachineWork](tx, instanceID)
	i := instanceOfWork(tx, w)
	fail := func(text string) (bool, error) {
		return false, recordFailure(tx, w, i, DriverResult{Error: text + ", then provision the host again", Final: true})
	}
	switch repeated := slices.Contains(w.Boots, b.ID); {
	case repeated && b.Failed:
		return fail("the machine could not download or start the installer: " +
			"check that it reaches the distribution's mirror, and the paths vmlinuzPath and initrdPath")
	case repeated, b.Failed:
		return repeated, nil
	case len(w.Boots) >= maxInstallations:
		return fail(fmt.Sprintf("the machine has started the installer %d times without reporting done, "+
			"so it now boots from its disk: look at its screen, "+
			"check that the answer file reports to ${_report_url}/done", len(w.Boots)))
	}

	w.Boots = append(slices.Clone(w.Boots), b.ID)
	w.InstallerState = model.InstallerState{}
	w.Console = ""
	w.Since = tx.Now()
	text := fmt.Sprintf("%s (%s) boots the installer: installation %d of at most %d",
		b.MAC, b.From, len(w.Boots), maxInstallations)
	return true, errors.Join(notify.MachineNote(tx, i, stageInstall, text), state.Put(tx, w))
}

// PowerSettings returns the settings of the power control of a host's machine. Errors: NotFound (the host has no
// platform), Conflict (somebody who may only change the host or its environment could have the password of a higher
// level sent to any address).
func PowerSettings(r state.Reader, orgID, hostID string) (map[string]json.RawMessage, error) {
	attachment, _, err := lookup.PlatformOf(r, orgID, hostID)
	if err != nil {
		return nil, err
	}

	owner := lookup.OwnerOf(attachment)
	all, err := plan.ResolveAt(r, owner)
	if err != nil {
		return nil, err
	}

	out := map[string]json.RawMessage{}
	for _, e := range all {
		if strings.HasPrefix(e.Key, model.PowerPrefix) {
			out[e.Key] = e.Value
		}
	}

	chain := plan.ChainOf(r, owner)
	address := plan.ActiveSetting(r, chain, model.PowerAddress)
	password := plan.ActiveSetting(r, chain, model.PowerPassword)
	if address != nil && (password != nil || !isEmpty(out[model.PowerPassword])) && breadth(password) > breadth(address) {
		return nil, model.Errorf(model.Conflict, "%s: set it where %s is set, as a value or as a link to the shared one",
			model.PowerPassword, model.PowerAddress)
	}

	return out, nil
}

// breadth grows with the number of hosts that a setting applies to. nil stands for the default of the platform's
// parameter.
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
func checkHasPowerControl(r state.Reader, h *model.HostRow, i *model.InstanceRow) error {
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
