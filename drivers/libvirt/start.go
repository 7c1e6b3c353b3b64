package libvirt

import (
	"errors"
	"strings"
	"time"

	virt "github.com/digitalocean/go-libvirt"
)

const (
	startAttempts = 4
	initTimeout   = 3 * time.Second // until libvirt knows the init process of a container
)

var errInitUnknown = errors.New("libvirt has lost contact with the container while starting it")

// startDomain calls create to start a domain. It repeats that if a container loses one of two races on a busy hypervisor: another one
// takes its loop device, or libvirt misses its first message. libvirt could then neither shut it down nor notice its end.
func (s *session) startDomain(create func() (virt.Domain, error)) (ref virt.Domain, err error) {
	for range startAttempts {
		if ref, err = create(); s.endpoint.driver != driverLXC {
			break
		}
		if err == nil {
			err = s.waitForInit(ref)
		}
		if errors.Is(err, errInitUnknown) {
			if err := s.rpc.DomainDestroy(ref); err != nil {
				return ref, err
			}
		} else if err == nil || !strings.Contains(err.Error(), "to loop device: Device or resource busy") {
			break
		}
	}
	return ref, err
}

// waitForInit returns errInitUnknown if a container still runs after initTimeout, and libvirt cannot send its init process the signal 0.
func (s *session) waitForInit(ref virt.Domain) error {
	for tick, limit := time.Tick(20*time.Millisecond), time.After(initTimeout); ; {
		if !hasCode(s.rpc.DomainSendProcessSignal(ref, 1, uint32(virt.DomainProcessSignalNop), 0), virt.ErrOperationInvalid) {
			return nil // the caller's next request reports other errors
		}
		if active, err := s.rpc.DomainIsActive(ref); active == 0 || err != nil {
			return nil
		}
		select {
		case <-tick:
		case <-limit:
			return errInitUnknown
		}
	}
}
