package libvirt

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	virt "github.com/digitalocean/go-libvirt"
	"libvirt.org/go/libvirtxml"

	"github.com/muster-hq/muster/drivers"
)

// Status implements drivers.Driver.
func (*Driver) Status(ctx context.Context, c drivers.Call) (m drivers.Machine, err error) {
	err = withDomain(ctx, c, func(s *session, d *domain) error {
		m = s.machine(d)
		return nil
	})

	switch {
	case errors.Is(err, errNoDomain):
		return drivers.Machine{Handle: c.Handle, State: drivers.Gone}, nil
	case errors.Is(err, errForeign):
		return drivers.Machine{Handle: c.Handle, State: drivers.Failed, Reason: err.Error()}, nil
	}

	return m, err
}

func (s *session) machine(d *domain) drivers.Machine {
	m := drivers.Machine{Handle: s.handle.String(), Properties: map[string]string{"libvirt.domain": d.doc.Name}}
	m.State, m.Reason = d.status()
	if len(d.doc.Devices.Interfaces) == 0 || d.doc.Devices.Interfaces[0].MAC == nil {
		return m
	}

	mac := d.doc.Devices.Interfaces[0].MAC.Address
	m.Properties["mac.eth0"] = mac
	if address := s.address(d, mac); address != "" {
		m.Properties["ip.eth0"] = address
	} else if m.State == drivers.Running && d.doc.Type == "kvm" {
		m.Reason = "KVM may not work on this hypervisor, for example inside another virtual machine: try " +
			keyType + " = qemu"
	}

	return m
}

// address returns the IPv4 address of the network card with a MAC address, from DHCP leases or the ARP table. It
// returns "" if the address is unknown. The result is only informative, so errors are ignored.
func (s *session) address(d *domain, mac string) string {
	if !d.active() {
		return ""
	}

	for _, source := range []virt.DomainInterfaceAddressesSource{
		virt.DomainInterfaceAddressesSrcLease,
		virt.DomainInterfaceAddressesSrcArp,
	} {
		cards, _ := s.rpc.DomainInterfaceAddresses(d.ref, uint32(source), 0)
		for _, card := range cards {
			for _, a := range card.Addrs {
				if ip, err := netip.ParseAddr(a.Addr); err == nil && ip.Is4() && slices.Contains(card.Hwaddr, mac) {
					return ip.String()
				}
			}
		}
	}

	return ""
}

// status translates libvirt's state and reason code into a driver state. reason explains an unexpected pause, stop or
// failure to the user, and is empty otherwise.
func (d *domain) status() (state drivers.State, reason string) {
	switch d.state {
	case virt.DomainShutoff:
		if virt.DomainShutoffReason(d.reason) == virt.DomainShutoffMigrated { // only its definition has stayed behind
			return drivers.Gone, ""
		}

		// Other reasons are expected, and yield the empty string.
		return drivers.Stopped, map[virt.DomainShutoffReason]string{
			virt.DomainShutoffCrashed: "it crashed",
			virt.DomainShutoffFailed:  "it failed to start",
			virt.DomainShutoffSaved:   "its memory was saved on the hypervisor",
		}[virt.DomainShutoffReason(d.reason)]
	case virt.DomainPaused:
		switch virt.DomainPausedReason(d.reason) {
		case virt.DomainPausedStartingUp:
			return drivers.Starting, ""
		case virt.DomainPausedShuttingDown:
			return drivers.Running, ""
		case virt.DomainPausedUser:
			return drivers.Paused, ""
		case virt.DomainPausedIoerror:
			return drivers.Paused,
				"its disk cannot be written, usually because the pool is full: free some space, then resume it"
		}

		return drivers.Paused, "the hypervisor paused it: virsh domstate --reason says why"
	case virt.DomainPmsuspended:
		return drivers.Paused, "it suspended itself"
	case virt.DomainCrashed:
		return drivers.Failed, "it crashed"
	}

	return drivers.Running, ""
}

// Power implements drivers.Power.
func (*Driver) Power(ctx context.Context, c drivers.Call, a drivers.Action) error {
	return withDomain(ctx, c, func(s *session, d *domain) error { return s.power(d, a) })
}

// power performs a power action on a domain, and succeeds if the domain is already in the resulting state. Stop and Off
// also disable autostart, so that the machine stays off when the hypervisor reboots. If libvirt refuses the action, the
// error is final, except for Stop and for a Pause that libvirt attempted but could not complete.
func (s *session) power(d *domain, a drivers.Action) (err error) {
	wantState := drivers.Running
	switch a {
	case drivers.Start, drivers.Resume:
		if a == drivers.Resume || d.active() {
			err = s.resume(d)
		} else {
			err = s.powerOn(d)
		}
	case drivers.Pause:
		wantState = drivers.Paused
		err = s.rpc.DomainSuspend(d.ref)
	case drivers.Stop:
		if err := s.setAutostart(d, false); err != nil {
			return err
		}

		wantState = drivers.Stopped
		err = s.shutDown(d)
	case drivers.Off:
		autostartErr := s.setAutostart(d, false)
		deleteErr := s.deleteSavedMemory(d)
		if err := cmp.Or(autostartErr, deleteErr); err != nil {
			return err
		}

		wantState = drivers.Stopped
		err = s.turnOff(d)
	case drivers.Reboot:
		wantState = "" // no state shows that a reboot has happened
		err = s.rpc.DomainReboot(d.ref, 0)
	default:
		return drivers.Final(fmt.Errorf("there is no power action %q", a))
	}

	if !isRefusal(err) {
		return wrap(string(a), err)
	}

	// libvirt's drivers use different error codes for an action that is already done, so check the state instead.
	d, readErr := s.ownDomain()
	if readErr != nil {
		return readErr
	}

	if state, _ := d.status(); state == wantState {
		return nil
	}

	// A container refuses to stop while it boots or shuts down. Its pause fails if a process doesn't freeze in a second.
	if a == drivers.Stop || (a == drivers.Pause && hasCode(err, virt.ErrOperationFailed)) {
		return wrap(string(a), err)
	}

	return drivers.Final(fmt.Errorf("libvirt refuses the action %q: %s", a, explain(err)))
}

func (s *session) powerOn(d *domain) error {
	if err := s.prepareStart(d); err != nil {
		return err
	}

	_, err := s.startDomain(func() (virt.Domain, error) { return d.ref, s.rpc.DomainCreate(d.ref) })
	return err
}

func (s *session) shutDown(d *domain) error {
	// A paused machine could not react to the shutdown request.
	if err := s.resume(d); err != nil {
		return err
	}

	return s.rpc.DomainShutdown(d.ref)
}

// setAutostart sets whether a domain starts with the hypervisor. It does nothing for a transient domain, which cannot.
func (s *session) setAutostart(d *domain, on bool) error {
	var flag int32
	if on {
		flag = 1
	}

	if err := s.rpc.DomainSetAutostart(d.ref, flag); !hasCode(err, virt.ErrOperationInvalid) {
		return wrap("set autostart", err)
	}

	return nil
}

func (s *session) deleteSavedMemory(d *domain) error {
	if saved, err := s.isSaved(d); !saved {
		return err
	}

	return wrap("delete the saved memory", s.rpc.DomainManagedSaveRemove(d.ref, 0))
}

func (s *session) resume(d *domain) error {
	switch d.state {
	case virt.DomainRunning, virt.DomainShutdown:
		return nil
	case virt.DomainPmsuspended:
		return s.rpc.DomainPmWakeup(d.ref, 0)
	}

	return s.rpc.DomainResume(d.ref)
}

func (s *session) turnOff(d *domain) error {
	if s.endpoint.driver == driverLXC && d.state == virt.DomainPaused {
		_ = s.rpc.DomainResume(d.ref) // frozen processes cannot be killed; the next request reports a failure
	}

	return s.rpc.DomainDestroy(d.ref)
}

// checkNetworks checks the networks and bridges of a domain. With start it starts the network that the settings name.
func (s *session) checkNetworks(doc *libvirtxml.Domain, start bool) (err error) {
	for _, card := range doc.Devices.Interfaces {
		if card.Source != nil && card.Source.Network != nil {
			err = errors.Join(err, s.checkNetwork(card.Source.Network.Network, start))
		} else if card.Source != nil && card.Source.Bridge != nil {
			err = errors.Join(err, s.checkBridge(card.Source.Bridge.Bridge))
		}
	}

	return err
}

// checkBridge returns an error if the hypervisor has no interface with that name. libvirt's interface driver is
// optional, so the check passes if libvirt cannot tell.
func (s *session) checkBridge(name string) error {
	_, err := s.rpc.InterfaceLookupByName(name)
	switch {
	case hasCode(err, virt.ErrNoInterface):
		return drivers.Invalid(keyBridge, "the hypervisor has no bridge %q: create it, or name another", name)
	case isRefusal(err):
		return nil
	}

	return wrap("find the bridge", err)
}

// checkNetwork returns an error unless a machine can use the libvirt network name. Muster starts only the network that
// the setting libvirt.network names, so any other network must already be active. If start is true, checkNetwork starts
// that network and enables its autostart. Otherwise it changes nothing.
func (s *session) checkNetwork(name string, start bool) error {
	network, err := s.rpc.NetworkLookupByName(name)
	if hasCode(err, virt.ErrNoNetwork) {
		return drivers.Invalid(keyNetwork, "the network %q does not exist: name another, or set %s", name, keyBridge)
	}

	if err != nil {
		return wrap("find the network", err)
	}

	if start && name == s.settings.text(keyNetwork) { // or the machine could not start with the hypervisor
		if err := s.rpc.NetworkSetAutostart(network, 1); err != nil && !isRefusal(err) {
			return wrap("set autostart of the network", err)
		}
	}

	// An active network needs nothing more, and wrap returns nil for it.
	if active, err := s.rpc.NetworkIsActive(network); active != 0 || err != nil {
		return wrap("read the network", err)
	}

	if name != s.settings.text(keyNetwork) {
		return drivers.Invalid(keyNetwork,
			"the network %q is inactive: run virsh net-start %[1]s, or name it in this setting to let Muster start it", name)
	}

	if start {
		if err := s.rpc.NetworkCreate(network); err != nil {
			return drivers.Unavailable(keyNetwork, "the network %q does not start: %s", name, explain(err))
		}
	}

	return nil
}

// Watch implements drivers.Watcher. It reports the lifecycle events of all domains. A domain's UUID is its machine's
// key.
func (*Driver) Watch(ctx context.Context, c drivers.Call) (<-chan drivers.Event, error) {
	s, err := connect(ctx, c)
	if err != nil {
		return nil, err
	}

	changes, err := s.events(ctx)
	if err != nil {
		s.close()
		return nil, err
	}

	events := make(chan drivers.Event)
	go func() {
		defer close(events)
		defer s.close()
		for change := range changes {
			events <- drivers.Event{Key: fmt.Sprintf("%X", change.Dom.UUID[:])}
		}
	}()

	return events, nil
}

// events subscribes to the lifecycle events of all domains. The caller reads until the channel is closed.
func (s *session) events(ctx context.Context) (<-chan virt.DomainEventLifecycleMsg, error) {
	ctx, cancel := context.WithCancel(ctx)
	go func() { // go-libvirt misses a connection that is lost while it subscribes
		defer cancel()
		select {
		case <-ctx.Done():
		case <-s.rpc.Disconnected():
		}
	}()

	events, err := s.rpc.LifecycleEvents(ctx)
	return events, wrap("subscribe to events", err)
}
