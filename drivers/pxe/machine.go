package pxe

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/pxe/bmc"
)

// restartAfter is how long a machine may take from the installer's last report to the enrollment of its agent, before
// it is restarted. The installer still writes after that report, and the firmware of a server takes minutes.
const restartAfter = 15 * time.Minute

// stepEnroll is the step from the end of the installation until the agent enrolls.
const stepEnroll drivers.Step = "enroll"

// handle holds a machine's MAC addresses, and records what the driver has asked its BMC to do, because a BMC cannot
// report that afterwards.
type handle struct {
	Addresses []string `json:"mac"`
	Retries   int      `json:"retries,omitempty"`   // of the attempt to which the other fields belong
	Started   bool     `json:"started,omitempty"`   // from the network
	Installed int64    `json:"installed,omitempty"` // when the disk became the boot device, in seconds since 1970
	Restarted bool     `json:"restarted,omitempty"` // after the installation
}

func parseHandle(text string) (h handle) {
	if json.Unmarshal([]byte(text), &h) != nil {
		return handle{}
	}

	return h
}

func (h handle) String() string {
	text, _ := json.Marshal(h) // strings and numbers always encode
	return string(text)
}

func (h handle) machine(state drivers.State) drivers.Machine {
	return drivers.Machine{Handle: h.String(), State: state}
}

func (h handle) preparing(step drivers.Step, progress string) drivers.Machine {
	m := h.machine(drivers.Preparing)
	m.Step = step
	m.Progress = progress
	return m
}

// Create implements drivers.Driver. Provisioning calls it repeatedly, and each call performs the next step. It boots
// the machine into its installer, waits for the installer's report, and then boots it from its disk. The handle, which
// is passed back to the next call, records the progress. Create reports Preparing until the agent has enrolled, so that
// nothing the machine's management controller (BMC) reports can end the wait. An agentless machine counts as running
// once its installer is done.
func (d *Driver) Create(ctx context.Context, c drivers.Call, s drivers.Spec) (drivers.Machine, error) {
	progress := parseHandle(c.Handle)

	// Provisioning was restarted, so forget the progress of the previous attempt.
	if progress.Retries != s.Retries {
		progress = handle{Addresses: progress.Addresses, Retries: s.Retries}
	}

	switch {
	case c.Key == "":
		return drivers.Machine{}, drivers.Final(errors.New("the machine has no id"))
	case s.Enrolled:
		return progress.machine(drivers.Running), nil
	case s.Installer == drivers.InstallerFailed:
		return drivers.Machine{}, drivers.Final(errors.New("the installer has failed"))
	case s.Installer == drivers.InstallerDone:
		m, err := d.startSystem(ctx, c, progress)
		if err == nil && s.Agentless { // there is no enrollment to wait for
			m = drivers.Machine{Handle: m.Handle, State: drivers.Running}
		}

		return m, err
	// The machine has fetched its installer over the network.
	case s.Installations > 0:
		return progress.preparing(drivers.StepInstall, "the installer is running"), nil
	}

	return d.startInstaller(ctx, c, s, progress)
}

// startInstaller validates the machine's settings and asks its management controller (BMC) to reboot it from the
// network. The returned machine's handle, which is stored and passed to the next call as h, records that, so the
// machine is rebooted only once per attempt. If the machine has no BMC, the progress message asks a person to boot it.
func (d *Driver) startInstaller(
	ctx context.Context, c drivers.Call, s drivers.Spec, h handle,
) (drivers.Machine, error) {
	addresses, err := d.validate(ctx, c, s)
	controller, powerErr := bmc.New(c)
	if err = errors.Join(err, powerErr); err != nil {
		return drivers.Machine{}, err
	}

	// A booting machine is recognized by the addresses in its handle, so new ones must be committed before it boots.
	if h.Addresses != nil && !slices.Equal(h.Addresses, addresses) {
		return handle{Addresses: addresses, Retries: h.Retries}.preparing(drivers.StepStart, keyMAC+" has changed"), nil
	}

	h.Addresses = addresses
	awaited := "waiting for " + strings.Join(addresses, " or ") + " to ask a node with --pxe-listen"
	if controller == nil {
		return h.preparing(drivers.StepInstall, "turn the machine on and boot it from the network; "+awaited), nil
	}

	if !h.Started {
		c.Report(drivers.StepStart, "asking the BMC to boot from the network")
		if err := setBoot(ctx, c, controller, bmc.Network); err != nil {
			return drivers.Machine{}, err
		}

		if err := controller.Power(ctx, drivers.Reboot); err != nil {
			return drivers.Machine{}, err
		}

		h.Started = true
	}

	return h.preparing(drivers.StepInstall, "the machine boots from the network; "+awaited), nil
}

// startSystem boots the installed system after the installer has reported success. The installer may still be writing
// to the disk and usually reboots by itself, so the first call only makes the disk the boot device. If no agent has
// enrolled after restartAfter, a later call reboots the machine, once.
func (d *Driver) startSystem(ctx context.Context, c drivers.Call, h handle) (drivers.Machine, error) {
	controller, err := bmc.New(c)
	switch {
	case err != nil:
	// The machine has no management controller (BMC).
	case controller == nil:
		return h.preparing(stepEnroll, "the installer is done: restart the machine unless it restarts by itself"), nil
	// This is the first call. The time is stored in the handle, which the next call receives as h.
	case h.Installed == 0:
		err = setBoot(ctx, c, controller, bmc.Disk)
		h.Installed = d.now().Unix()
	case !h.Restarted && d.now().Sub(time.Unix(h.Installed, 0)) >= restartAfter:
		if err := setBoot(ctx, c, controller, bmc.Disk); err != nil {
			return drivers.Machine{}, err
		}

		err = controller.Power(ctx, drivers.Reboot)
		h.Restarted = true
	}

	if err != nil {
		return drivers.Machine{}, err
	}

	if h.Restarted {
		return h.preparing(stepEnroll,
			"the agent did not enroll after the installation, so the BMC has restarted the machine from its disk"), nil
	}

	return h.preparing(stepEnroll, "the installer is done; the machine restarts from its disk"), nil
}

func setBoot(ctx context.Context, c drivers.Call, control *bmc.BMC, device bmc.Device) error {
	firmware, err := firmwareOf(c)
	if err != nil {
		return err
	}

	return control.SetBoot(ctx, device, firmware)
}

// Status implements drivers.Driver. A machine without a BMC counts as running.
func (*Driver) Status(ctx context.Context, c drivers.Call) (drivers.Machine, error) {
	if c.Handle == "" {
		return drivers.Machine{State: drivers.Gone}, nil
	}

	on := true
	control, err := bmc.New(c)
	if control != nil {
		on, err = control.IsOn(ctx)
	}

	switch {
	case err != nil:
		return drivers.Machine{}, err
	case on:
		return drivers.Machine{Handle: c.Handle, State: drivers.Running}, nil
	}

	return drivers.Machine{Handle: c.Handle, State: drivers.Stopped}, nil
}

// IsOn implements drivers.Booter.
func (*Driver) IsOn(ctx context.Context, c drivers.Call) (bool, error) {
	control, err := bmc.New(c)
	switch {
	case err != nil:
		return false, err
	case control == nil:
		return false, errors.New("the machine has no BMC")
	}

	return control.IsOn(ctx)
}

// Power implements drivers.Power.
func (*Driver) Power(ctx context.Context, c drivers.Call, a drivers.Action) error {
	control, err := bmc.New(c)
	switch {
	case err != nil:
		return err
	case c.Handle == "":
		return drivers.Final(errors.New("only a machine that was installed over the network has power actions"))
	case control == nil:
		return drivers.Invalid(bmc.KeyType, "the machine has no power control: specify ipmi or redfish")
	}

	return control.Power(ctx, a)
}

// Destroy implements drivers.Driver. It turns the machine off if it has a BMC, and leaves its disks as they are.
func (*Driver) Destroy(ctx context.Context, c drivers.Call) error {
	if parseHandle(c.Handle).Addresses == nil {
		return nil
	}

	control, err := bmc.New(c)
	if control == nil {
		return err
	}

	return control.Power(ctx, drivers.Off)
}
