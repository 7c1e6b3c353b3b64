package provision

import (
	"context"
	"io"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// Screen returns a screenshot of a machine as PNG. It returns a Conflict error if there is none to take.
func (d DriverQueries) Screen(ctx context.Context, r state.Reader, i *model.MachineRow) ([]byte, error) {
	return askDisplay(ctx, d, r, i, "screen", drivers.Screener.Screen)
}

// Dial connects to the VNC server of a machine. It returns a Conflict error if the machine has none, or it cannot be
// reached.
func (d DriverQueries) Dial(ctx context.Context, r state.Reader, i *model.MachineRow) (io.ReadWriteCloser, error) {
	return askDisplay(ctx, d, r, i, "VNC server", drivers.Dialer.Dial)
}

// askDisplay calls a method of the optional interface D of a machine's driver.
func askDisplay[D, T any](ctx context.Context, d DriverQueries, r state.Reader, i *model.MachineRow, what string,
	method func(D, context.Context, drivers.Call) (T, error),
) (out T, err error) {
	driver, call, err := d.CallFor(r, i)
	if err != nil {
		return out, err
	}

	able, ok := driver.(D)
	switch {
	case !ok:
		return out, model.Errorf(model.Conflict, "machines of the driver %s have no %s", driver.Describe().Name, what)
	case i.State == model.MachineStopped:
		return out, model.Errorf(model.Conflict, "the machine is stopped, so it has no %s: start it", what)
	case i.Handle == "":
		return out, model.Errorf(model.Conflict, "the machine does not exist yet, so it has no %s", what)
	}

	if out, err = method(able, ctx, call); err != nil {
		return out, model.Errorf(model.Conflict, "the %s of the machine cannot be reached: %v", what, err)
	}

	return out, nil
}
