package provision

import (
	"context"
	"encoding/json"

	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/lookup"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/orchestrate"
	"github.com/muster-hq/muster/fsm/state"
)

// DriverQueries answers API requests that need a driver but change no machine. It works on every node.
type DriverQueries struct {
	Drivers drivers.Set
	// Addresses returns the URLs at which machines reach a node and the bus; it may be nil.
	Addresses func() (node string, bus []string)
	// MachineToken returns the enrolment token of an instance.
	MachineToken func(r state.Reader, i *model.InstanceRow) (string, error)
}

// Driver returns what a class's driver supports, or false if there is no driver.
func (d DriverQueries) Driver(class string) (orchestrate.DriverInfo, bool) {
	driver, ok := d.Drivers.For(class)
	if !ok {
		return orchestrate.DriverInfo{}, false
	}
	about := driver.Describe()
	info := orchestrate.DriverInfo{Name: about.Name, Text: about.Text}
	_, info.Power = driver.(drivers.Power)
	_, info.Images = driver.(drivers.Imager)
	return info, true
}

// Token returns the enrolment token of an instance.
func (d DriverQueries) Token(r state.Reader, i *model.InstanceRow) (string, error) {
	return d.MachineToken(r, i)
}

// Console returns the address of a machine's console, or empty strings if it has none.
func (d DriverQueries) Console(ctx context.Context, r state.Reader, i *model.InstanceRow) (host, port string, err error) {
	p, ok := state.Get[model.PlatformRow](r, i.PlatformID)
	if !ok {
		return "", "", nil
	}
	driver, _ := d.Drivers.For(p.Document.Driver.ClassName)
	consoler, ok := driver.(drivers.Consoler)
	if !ok {
		return "", "", nil
	}
	call, err := newCall(r, &model.MachineWork{InstanceID: i.ID, OrgID: i.OrgID, HostID: i.HostID, PlatformID: i.PlatformID})
	if err != nil {
		return "", "", err
	}
	c, err := consoler.Console(ctx, call)
	return c.Host, c.Port, err
}

// Images returns the images of a platform, or none if its driver does not support them.
func (d DriverQueries) Images(ctx context.Context, r state.Reader, p *model.PlatformRow) ([]model.Image, error) {
	driver, _ := d.Drivers.For(p.Document.Driver.ClassName)
	im, ok := driver.(drivers.Imager)
	if !ok {
		return nil, nil
	}
	all, err := settings(r, lookup.OwnerOf(p))
	if err != nil {
		return nil, err
	}
	return im.Images(ctx, drivers.Call{Settings: all})
}

// ImageParameters returns the parameters for creating images on platforms of a class.
func (d DriverQueries) ImageParameters(class string) []model.Parameter {
	driver, _ := d.Drivers.For(class)
	if im, ok := driver.(drivers.Imager); ok {
		return im.ImageParameters()
	}
	return nil
}

// Defaults returns the settings, parameters and files that the driver of a class adds to a new platform.
func (d DriverQueries) Defaults(class string) ([]model.Setting, []model.Parameter, map[string][]byte) {
	driver, _ := d.Drivers.For(class)
	if def, ok := driver.(drivers.Defaulter); ok {
		all := def.Defaults()
		return all.Settings, all.Parameters, all.Files
	}
	return nil, nil, nil
}

// Test lets the driver of a class check settings. It returns nil if the class has no driver or the driver
// cannot check them. A final error is Invalid and says what to change.
func (d DriverQueries) Test(ctx context.Context, class string, given []model.Setting) error {
	driver, _ := d.Drivers.For(class)
	t, ok := driver.(drivers.Tester)
	if !ok {
		return nil
	}
	all := make(map[string]json.RawMessage, len(given))
	for _, s := range given {
		all[s.Key] = s.Value
	}
	if findings := t.Test(ctx, drivers.Call{Settings: all}); len(findings) > 0 {
		return model.Errorf(model.Invalid, "the driver rejected the settings: %s", findings)
	}
	return nil
}

// CallFor returns the driver of a machine and the call that reaches it. Error: Conflict (it has no driver).
func (d DriverQueries) CallFor(r state.Reader, i *model.InstanceRow) (drivers.Driver, drivers.Call, error) {
	if p, ok := state.Get[model.PlatformRow](r, i.PlatformID); ok {
		if driver, ok := d.Drivers.For(p.Document.Driver.ClassName); ok {
			call, err := newCall(r, &model.MachineWork{InstanceID: i.ID, OrgID: i.OrgID, HostID: i.HostID, PlatformID: i.PlatformID})
			return driver, call, err
		}
	}
	return nil, drivers.Call{}, model.Errorf(model.Conflict, "the machine was not made by a platform that this server has a driver for")
}
