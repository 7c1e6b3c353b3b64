package libvirt

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	virt "github.com/digitalocean/go-libvirt"
	"libvirt.org/go/libvirtxml"

	"github.com/muster-hq/muster/drivers"
)

const (
	startAttempts = 4
	initTimeout   = 3 * time.Second // until libvirt knows the init process of a container
)

var errInitUnknown = errors.New("libvirt has lost contact with the container while starting it")

// prepareStart checks that a domain which is off can start, and applies the settings that may change.
func (s *session) prepareStart(d *domain) error {
	o, err := parseOptions(s.settings, s.call.Key)
	if err != nil {
		return err
	}

	if err := s.checkImage(d.meta); err != nil {
		return err
	}

	if err := s.checkNetworks(d.doc, true); err != nil {
		return err
	}

	if err := s.resize(d, o); err != nil {
		return err
	}

	return s.setAutostart(d, o.autostart && d.meta.Mode != modeInstall)
}

// resize updates the memory and processor count in the definition of a stopped domain. It changes a value only if its
// setting differs from the one recorded in the metadata, so a value from a template or a manual edit stays until the
// setting changes.
func (s *session) resize(d *domain, o options) error {
	if d.meta.Memory == o.memory && d.meta.CPUs == o.cpus {
		return nil
	}

	if saved, err := s.isSaved(d); saved || err != nil { // a saved domain resumes with its old hardware
		return err
	}

	doc, err := s.domainXML(d.ref, virt.DomainXMLInactive|virt.DomainXMLSecure)
	if err != nil {
		return wrap("read the domain", err)
	}

	if d.meta.Memory != o.memory {
		if err := s.checkMemory(o.memory); err != nil {
			return err
		}

		doc.Memory = &libvirtxml.DomainMemory{Value: uint(o.memory), Unit: "MiB"}

		// Without a current value, the domain starts with all of its memory. The same goes for processors below.
		doc.CurrentMemory = nil
	}

	if d.meta.CPUs != o.cpus {
		doc.VCPU = cmp.Or(doc.VCPU, &libvirtxml.DomainVCPU{})
		doc.VCPU.Value = uint(o.cpus)
		doc.VCPU.Current = 0
	}

	d.meta.Memory = o.memory
	d.meta.CPUs = o.cpus
	d.meta.writeTo(doc)
	s.call.Report(drivers.StepStart, fmt.Sprintf("applying %s = %d and %s = %d", keyMemory, o.memory, keyCPUs, o.cpus))
	if err = s.define(doc); isRefusal(err) {
		return drivers.Invalid(keyMemory+", "+keyCPUs, "libvirt refuses the change: %s", explain(err))
	}

	return wrap("define the domain", err)
}

// startDomain calls create to start a domain. A container's start can fail by chance: another container takes its loop
// device, libvirt's helper process crashes, or libvirt misses its first message and can then neither shut it down nor
// notice when it stops. The errors don't tell chance from a lasting problem, so startDomain repeats every start of a
// container that libvirt refuses, up to startAttempts times in total.
func (s *session) startDomain(create func() (virt.Domain, error)) (ref virt.Domain, err error) {
	if s.endpoint.driver != driverLXC {
		return create()
	}

	for range startAttempts {
		ref, err = s.startContainer(create)
		if errors.Is(err, errInitUnknown) {
			if err := s.rpc.DomainDestroy(ref); err != nil {
				return ref, err
			}
		} else if !isRefusal(err) {
			break
		}
	}

	return ref, err
}

func (s *session) startContainer(create func() (virt.Domain, error)) (virt.Domain, error) {
	ref, err := create()
	if err != nil {
		return ref, err
	}

	return ref, s.waitForInit(ref)
}

// waitForInit returns errInitUnknown if a container still runs after initTimeout, and libvirt cannot send its init
// process the signal 0.
func (s *session) waitForInit(ref virt.Domain) error {
	tick := time.Tick(20 * time.Millisecond)
	limit := time.After(initTimeout)
	for {
		if !hasCode(s.rpc.DomainSendProcessSignal(ref, 1, uint32(virt.DomainProcessSignalNop), 0), virt.ErrOperationInvalid) {
			return nil // the caller's next request reports other errors
		}

		if active, err := s.rpc.DomainIsActive(ref); active == 0 || err != nil {
			return nil //nolint:nilerr // the caller's next request reports it
		}

		select {
		case <-tick:
		case <-limit:
			return errInitUnknown
		}
	}
}
