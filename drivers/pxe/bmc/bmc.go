// Package bmc controls the power and boot device of a physical machine through its baseboard management controller
// (BMC). It supports IPMI 2.0 and Redfish. See DESIGN.md.
package bmc

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
)

// Keys of settings.
const (
	KeyType        = "power.type"
	KeyAddress     = "power.address"
	KeyUser        = "power.user"
	KeyPassword    = "power.password"
	KeyCertificate = "power.certificate"
)

// callTimeout limits each method of BMC.
const callTimeout = 30 * time.Second

// Device is a boot device.
type Device int

// The boot devices.
const (
	Disk    Device = iota // for all later boots
	Network               // for the next boot only
)

// session is a connection to a BMC.
type session interface {
	// identify returns IDs of the machine that do not depend on how the BMC's address is spelled.
	identify(ctx context.Context) ([]string, error)
	isOn(ctx context.Context) (bool, error)
	// power sends Start, Stop, Off or Reboot.
	power(ctx context.Context, a drivers.Action) error
	setBoot(ctx context.Context, d Device, firmware string) error
}

// protocol opens a session, and closes it when do returns.
type protocol interface {
	with(ctx context.Context, do func(session) error) error
}

// BMC is the controller of one machine. Each method opens its own connection, and returns within 30 seconds. Errors
// name the setting to change. They are final if the BMC refuses the credentials or the request.
type BMC struct {
	protocol protocol
	claim    func(ctx context.Context, ids []string) error // see drivers.Call.ClaimController
}

// New returns the BMC that the call's power.* settings describe, without contacting it. It returns nil and no error if
// the machine has no BMC. Invalid settings are final errors that name the setting.
//
// A BMC is the management controller that powers a physical machine on and off.
func New(c drivers.Call) (*BMC, error) {
	var (
		p    protocol
		errs [3]error
	)
	login := credentials{user: drivers.Text(c.Settings, KeyUser)}
	if json.Unmarshal(c.Settings[KeyPassword], &login.password) != nil { // space is part of a password
		login.password = drivers.Text(c.Settings, KeyPassword)
	}

	switch kind := drivers.Text(c.Settings, KeyType); kind {
	case "", "none":
		if drivers.Text(c.Settings, KeyAddress) != "" {
			return nil, drivers.Invalid(KeyType, "specify ipmi or redfish, because %s is set", KeyAddress)
		}

		return nil, nil
	case "ipmi":
		p, errs[0] = newIPMI(c, login)
	case "redfish":
		p, errs[0] = newRedfish(c, login)
	default:
		return nil, drivers.Invalid(KeyType, "%.40q is not one of none, ipmi and redfish", kind)
	}

	if login.user == "" {
		errs[1] = drivers.Invalid(KeyUser, "specify a user of the BMC")
	}

	if login.password == "" {
		errs[2] = drivers.Invalid(KeyPassword, "specify the password of the BMC's user")
	}

	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}

	return &BMC{protocol: p, claim: c.ClaimController}, nil
}

type credentials struct{ user, password string }

// Parameters returns the settings that New reads, for the defaults of a platform.
func Parameters() []model.Parameter {
	const text = `{"type":"string"}`
	var all []model.Parameter
	for _, p := range []struct{ key, name, value, schema, description string }{
		{KeyType, "Power control", `"none"`, `{"type":"string","enum":["none","ipmi","redfish"]}`,
			"protocol of the BMC; with none, a person turns the machine on"},
		{KeyAddress, "BMC address", `""`, text, "HOST or HOST:PORT; for Redfish also the URL of a system"},
		{KeyUser, "BMC user", `""`, text, "needs the role of an operator"},
		{KeyPassword, "BMC password", `""`, `{"type":"string","secret":true}`, "the password of that user"},
		{KeyCertificate, "BMC certificate", `""`, text,
			"for Redfish: sha256:FINGERPRINT of its certificate, or its CA as PEM; default: the CAs of the server"},
	} {
		all = append(all, model.Parameter{
			Key:         p.key,
			Name:        p.name,
			Description: p.description,
			Value:       json.RawMessage(p.value),
			Schema:      json.RawMessage(p.schema),
		})
	}

	return all
}

// IsOn reports whether the machine has power.
func (b *BMC) IsOn(ctx context.Context) (on bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	err = b.protocol.with(ctx, func(s session) (err error) {
		on, err = s.isOn(ctx)
		return err
	})

	return on, err
}

// Check tests that the BMC responds and does not belong to another machine. It changes nothing on the BMC.
func (b *BMC) Check(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return b.withClaim(ctx, func(s session) error {
		_, err := s.isOn(ctx)
		return err
	})
}

// withClaim opens a session, and calls do if the BMC that has answered belongs to the call's machine. Every change goes
// through here.
func (b *BMC) withClaim(ctx context.Context, do func(session) error) error {
	return b.protocol.with(ctx, func(s session) error {
		if b.claim == nil {
			return do(s)
		}

		ids, err := s.identify(ctx)
		if err != nil {
			return err
		}

		if err := b.claim(ctx, ids); err != nil {
			return err
		}

		return do(s)
	})
}

// endpointID identifies the BMC at the other end of a connection. It omits the protocol's standard port, so that a BMC
// has the same ID with IPMI and with Redfish.
func endpointID(peer net.Addr, standardPort string) string {
	return strings.TrimSuffix(peer.String(), ":"+standardPort)
}

// machineIDs returns the IDs of a machine: the result of endpointID, and the UUID that its BMC reports, if it is
// usable.
func machineIDs(endpoint, uuid string) []string {
	// Many boards leave the factory with the same placeholder instead of a UUID.
	uuid = strings.ToLower(uuid)
	isPlaceholder := strings.Trim(uuid, "0f-") == "" || strings.HasSuffix(uuid, "-0006-000700080009")
	if isPlaceholder || len(uuid) != len("00000000-0000-0000-0000-000000000000") {
		return []string{endpoint}
	}

	return []string{endpoint, uuid}
}

// Power starts a power action, unless the machine is already in the resulting state. Stop asks the operating system to
// shut down. Reboot resets the machine without a shutdown, or starts it if it is off.
func (b *BMC) Power(ctx context.Context, a drivers.Action) error {
	if a != drivers.Start && a != drivers.Stop && a != drivers.Off && a != drivers.Reboot {
		return drivers.Final(fmt.Errorf("a BMC cannot %s a machine", a))
	}

	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return b.withClaim(ctx, func(s session) error {
		on, err := s.isOn(ctx)
		switch {
		case err != nil:
			return err
		case on && a != drivers.Start:
			return s.power(ctx, a)
		case !on && (a == drivers.Start || a == drivers.Reboot):
			return s.power(ctx, drivers.Start)
		}

		return nil
	})
}

// SetBoot selects the boot device. firmware is "bios" or "uefi"; any other value keeps the mode that the BMC has.
// An IPMI controller forgets the choice unless the machine starts within a minute.
func (b *BMC) SetBoot(ctx context.Context, d Device, firmware string) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	return b.withClaim(ctx, func(s session) error { return s.setBoot(ctx, d, firmware) })
}

// unreachable converts a connection error to a driver error about the BMC's address. It is final only if the address is
// not allowed.
func unreachable(err error) error {
	if drivers.IsFinal(err) {
		return drivers.Invalid(KeyAddress, "%v", err)
	}

	return drivers.Unavailable(KeyAddress, "the BMC does not respond: %.300s", err.Error())
}

func wrongPassword() error {
	return drivers.Invalid(KeyPassword, "the BMC refuses this password for the user in %s", KeyUser)
}

func missingRole() error {
	return drivers.Invalid(KeyUser,
		"the BMC does not let this user control the machine: assign it the role of an operator")
}
