// Package free is the driver for machines that Muster does not create, such as a server in a rack or a machine rented
// by hand. It creates and destroys nothing. Provisioning waits until someone enrolls the machine's agent with its
// token.
package free

import (
	"context"

	"github.com/muster-hq/muster/drivers"
)

// Driver is the driver. It is safe for concurrent use.
type Driver struct{}

// Describe implements drivers.Driver.
func (Driver) Describe() drivers.Description {
	return drivers.Description{Name: "FreeDriver", Text: "machines that somebody else made"}
}

// Create implements drivers.Driver. It assumes that the machine exists, and reports it as running.
func (Driver) Create(_ context.Context, c drivers.Call, _ drivers.Spec) (drivers.Machine, error) {
	return drivers.Machine{Handle: c.Key, State: drivers.Running}, nil
}

// Status implements drivers.Driver. It always reports Running, because the driver cannot observe the machine.
func (Driver) Status(_ context.Context, c drivers.Call) (drivers.Machine, error) {
	return drivers.Machine{Handle: c.Key, State: drivers.Running}, nil
}

// Destroy implements drivers.Driver. It leaves the machine untouched.
func (Driver) Destroy(context.Context, drivers.Call) error { return nil }
