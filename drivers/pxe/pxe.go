// Package pxe is the driver that installs physical machines over the network.
//
// Driver powers a machine on through its management controller (BMC), and renders the iPXE script that starts its
// installer. Service answers the machine's DHCP, TFTP and HTTP requests while it boots. See DESIGN.md.
package pxe

import (
	"bytes"
	"cmp"
	"context"
	_ "embed"
	"encoding/json"
	"errors"
	"net"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/drivers/pxe/bmc"
	"github.com/muster-hq/muster/fsm/model"
)

// Class is the class name of platforms that use this driver.
const Class = drivers.ClassPrefix + "PxeDriver"

// Keys of settings, and the name of the template.
const (
	keyMAC      = model.MACAddressKey
	keyFirmware = "pxe.firmware"
	scriptFile  = "pxe.ipxe.fmt"
)

const maxAddresses = 16 // of one machine

//go:embed pxe.ipxe.fmt
var scriptTemplate string

// Driver implements drivers.Driver, drivers.Booter, and the optional interfaces for checks, defaults and power.
type Driver struct{ now func() time.Time }

// New returns a driver.
func New() *Driver { return &Driver{now: time.Now} }

// Describe implements drivers.Driver.
func (*Driver) Describe() drivers.Description {
	return drivers.Description{
		Name:         "PXE",
		Text:         "physical machines that boot from the network",
		EnrollWithin: 90 * time.Minute,
		StopWithin:   10 * time.Minute,
		ListEvery:    5 * time.Minute,
		AtCreate:     []string{keyMAC},
		Lacks:        []drivers.Action{drivers.Pause, drivers.Resume},
	}
}

// Defaults implements drivers.Defaulter.
func (*Driver) Defaults() drivers.Defaults {
	own := []model.Parameter{{
		Key:    keyMAC,
		Name:   "MAC address",
		Value:  json.RawMessage(`""`),
		Schema: json.RawMessage(`{"type":"string"}`),
		Description: "set it on each host: the card that boots from the network, like 52:54:00:12:34:56; " +
			"several separated by commas",
	}, {
		Key:         keyFirmware,
		Name:        "Firmware",
		Value:       json.RawMessage(`"auto"`),
		Schema:      json.RawMessage(`{"type":"string","enum":["auto","bios","uefi"]}`),
		Description: "the mode in which the BMC boots the machine; auto keeps its present one",
	}}

	return drivers.Defaults{
		Parameters: append(own, bmc.Parameters()...),
		Files:      map[string][]byte{scriptFile: []byte(scriptTemplate)},
	}
}

// Test implements drivers.Tester. It checks only the permission for network boot and the firmware, because the other
// settings are set on hosts.
func (*Driver) Test(_ context.Context, c drivers.Call) []drivers.Finding {
	_, err := firmwareOf(c)
	return drivers.Findings(c.Reach.CheckNetworkBoot(), err)
}

// Check implements drivers.Checker.
func (d *Driver) Check(ctx context.Context, c drivers.Call, s drivers.Spec) (string, []drivers.Finding) {
	if err := c.Reach.CheckNetworkBoot(); err != nil {
		return "", drivers.Findings(err)
	}

	addresses, err := d.validate(ctx, c, s)
	control, powerErr := bmc.New(c)
	if control != nil {
		powerErr = control.Check(ctx)
	}

	return handle{Addresses: addresses}.String(), drivers.Findings(err, powerErr)
}

// validate returns the machine's MAC addresses, and all problems that can be found without contacting it. It renders
// the boot script for a made-up request to test the template.
func (d *Driver) validate(ctx context.Context, c drivers.Call, s drivers.Spec) ([]string, error) {
	addresses, addressErr := parseAddresses(drivers.Text(c.Settings, keyMAC))
	_, firmwareErr := firmwareOf(c)
	return addresses, errors.Join(addressErr, firmwareErr, d.checkBoot(ctx, c, s), checkDisk(s.Distribution))
}

// checkBoot answers a made-up boot request, and then checks the installer's answer file.
func (d *Driver) checkBoot(ctx context.Context, c drivers.Call, s drivers.Spec) error {
	_, err := d.Boot(ctx, c, s, drivers.BootRequest{
		MAC:        "52:54:00:00:00:00",
		Firmware:   "bios",
		FailureURL: "http://node/failure",
	})
	if err != nil {
		return err
	}

	return checkAnswerFile(ctx, s)
}

// checkDisk returns an error if the distribution has a parameter for the disk to erase, but no value. The answer files
// would then use the disk of a virtual machine, and guessing a server's disk could erase the wrong one.
func checkDisk(d *drivers.Distribution) error {
	if d == nil || d.Settings[model.InstallDisk] == nil || drivers.Text(d.Settings, model.InstallDisk) != "" {
		return nil
	}

	return drivers.Invalid(model.InstallDisk,
		"set it on the host or its distribution to the disk that the installer erases, like /dev/sda or /dev/nvme0n1")
}

// checkAnswerFile returns an error if the installer would not get the file that its parameters name.
func checkAnswerFile(ctx context.Context, s drivers.Spec) (err error) {
	d := s.Distribution
	switch name := drivers.Text(d.Settings, model.FlavorConfig); {
	case slices.Contains(d.Files, name):
		_, err = render(ctx, s, drivers.OfDistribution, name, nil)
	case name != "" && strings.Contains(drivers.Text(d.Settings, model.FlavorArgs), "/files/"+url.PathEscape(name)):
		err = drivers.Invalid(model.FlavorConfig, "the distribution has no file %.80q: add it, or name another", name)
	}

	return err
}

func firmwareOf(c drivers.Call) (string, error) {
	firmware := cmp.Or(drivers.Text(c.Settings, keyFirmware), "auto")
	if !slices.Contains([]string{"auto", "bios", "uefi"}, firmware) {
		return "", drivers.Invalid(keyFirmware, "specify one of auto, bios, uefi")
	}

	return firmware, nil
}

// parseAddresses returns the sorted addresses of the setting mac_address.
func parseAddresses(text string) ([]string, error) {
	var all []string
	for part := range strings.SplitSeq(text, ",") {
		mac, ok := parseMAC(strings.TrimSpace(part))
		if !ok && strings.TrimSpace(part) != "" {
			return nil, drivers.Invalid(keyMAC,
				"%.40q is not the address of a card: specify six pairs of digits, like 52:54:00:12:34:56, "+
					"and separate several addresses by commas", part)
		}

		if !ok || len(all) == maxAddresses {
			return nil, drivers.Invalid(keyMAC,
				"set it on the host to the address of the card that boots from the network, like 52:54:00:12:34:56; "+
					"separate up to %d by commas", maxAddresses)
		}

		all = append(all, mac)
	}

	slices.Sort(all)
	return slices.Compact(all), nil
}

// parseMAC returns the address of an Ethernet card in lower case with colons.
func parseMAC(text string) (string, bool) {
	mac, err := net.ParseMAC(text)
	return mac.String(), err == nil && len(mac) == 6 && mac[0]&1 == 0 && !bytes.Equal(mac, make([]byte, 6))
}

// Addresses implements drivers.Booter.
func (*Driver) Addresses(text string) []string { return parseHandle(text).Addresses }

// Boot implements drivers.Booter. It renders the platform's iPXE template with the URLs of the distribution's
// installer. It returns a final error if the organization may not use network boot, or if the result is not an iPXE
// script.
func (*Driver) Boot(ctx context.Context, c drivers.Call, s drivers.Spec, r drivers.BootRequest) ([]byte, error) {
	if err := c.Reach.CheckNetworkBoot(); err != nil {
		return nil, err
	}

	kernel, initrd, err := installerOf(s.Distribution)
	if err != nil {
		return nil, err
	}

	script, err := render(ctx, s, drivers.OfPlatform, scriptFile, map[string]any{
		"_kernel":      kernel,
		"_initrd":      initrd,
		"_mac":         r.MAC,
		"_firmware":    r.Firmware,
		"_failure_url": r.FailureURL,
	})

	script = bytes.TrimLeft(script, " \t\r\n")
	if err == nil && !bytes.HasPrefix(script, []byte("#!ipxe")) {
		return nil, drivers.Invalid(scriptFile, "the result must begin with #!ipxe")
	}

	return script, err
}

func render(ctx context.Context, s drivers.Spec, of drivers.FileOf, name string, vars map[string]any) ([]byte, error) {
	text, err := s.Render(ctx, of, name, vars)
	if err != nil {
		if ctx.Err() != nil {
			return nil, ctx.Err() // the template is not to blame
		}

		return nil, drivers.Invalid(name, "%v", err)
	}

	return text, nil
}

// installerOf returns the URLs of a distribution's kernel and optional initrd. It returns a final error if the
// distribution has no installer that iPXE can load. The machine downloads both files for each installation, so they
// always match the packages on the mirror.
//
// A distribution is an operating system's settings in Muster. A path that is not a URL is relative to its mirror.
func installerOf(d *drivers.Distribution) (kernel, initrd string, err error) {
	if d == nil {
		return "", "", drivers.Invalid("",
			"the host has no distribution: assign one with an installer, such as the flavor debian")
	}

	if drivers.Text(d.Settings, model.FlavorImage) != "" {
		return "", "", drivers.Invalid(model.FlavorImage,
			"PXE cannot start an image: use a distribution with an installer, such as the flavor debian")
	}

	locate := func(key string) (string, error) {
		location := d.BelowMirror(key)
		if location == "" && key == model.FlavorInitrd {
			return "", nil
		}

		u, err := url.Parse(location)
		if err != nil || !slices.Contains([]string{"http", "https", "tftp"}, u.Scheme) ||
			u.Host == "" || strings.Contains(location, " ") {
			return "", drivers.Invalid(key, "specify a URL with http, https or tftp, or a path below the setting %s",
				model.FlavorMirror)
		}

		return location, nil
	}

	kernel, kernelErr := locate(model.FlavorKernel)
	initrd, initrdErr := locate(model.FlavorInitrd)

	// The kernel parameters are inserted into an iPXE script, where a line break would start a new command.
	if strings.ContainsAny(drivers.Text(d.Settings, model.FlavorArgs), "\r\n") {
		err = drivers.Invalid(model.FlavorArgs, "specify one line")
	}

	return kernel, initrd, errors.Join(kernelErr, initrdErr, err)
}
