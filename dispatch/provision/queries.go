package provision

import (
	"context"
	"encoding/json"
	"maps"
	"net"
	"strings"

	"github.com/muster-hq/muster/core/change/plan"
	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/core/lookup"
	"github.com/muster-hq/muster/drivers"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
	"github.com/muster-hq/muster/internal/limits"
)

// DriverQueries answers API requests that need a driver but change no host's machine. It works on every node.
type DriverQueries struct {
	Drivers drivers.Set
	// Addresses returns the URLs at which machines reach a node and the bus; it may be nil.
	Addresses func() (node string, bus []string)
	// HasAgentPackages reports whether machines can install the agent from this node; nil: they can.
	HasAgentPackages func() bool
	// MachineToken returns the enrollment token of a machine.
	MachineToken func(r state.Reader, i *model.MachineRow) (string, error)
	// ClusterID returns the id that marks the objects that drivers create. A restore may change it.
	ClusterID func() string
	// Reach returns what the platforms of an organization may use; nil: public addresses.
	Reach func(org *model.OrganizationRow) drivers.Reach
	// Memory bounds what drivers keep of the responses of platforms.
	Memory *limits.Shares
	// DialHypervisor opens a stream to the hypervisor of an agent, like drivers.Agent.Dial.
	DialHypervisor func(ctx context.Context, a *model.Agent, vncPort int) (net.Conn, error)
	// Boots has the unknown machines that boot from the network; it may be nil.
	Boots BootNetwork
	// View returns the state with all commits so far.
	View func(ctx context.Context) (*state.View, error)
}

// Driver returns what a class's driver supports, or false if there is no driver.
func (d DriverQueries) Driver(class string) (machines.DriverInfo, bool) {
	driver, ok := d.Drivers.For(class)
	if !ok {
		return machines.DriverInfo{}, false
	}

	about := driver.Describe()
	info := machines.DriverInfo{Name: about.Name, Text: about.Text, PlatformOnly: about.PlatformOnly}
	_, info.Power = driver.(drivers.Power)
	if d.Drivers.Any == nil { // otherwise the platform may be simulated, and the driver itself refuses
		for _, action := range about.Lacks {
			info.Lacks = append(info.Lacks, model.MachineAction(action))
		}
	}

	_, info.Physical = driver.(drivers.Booter)
	_, info.Images = driver.(drivers.Imager)
	return info, true
}

// Token returns the enrollment token of a machine.
func (d DriverQueries) Token(r state.Reader, i *model.MachineRow) (string, error) {
	return d.MachineToken(r, i)
}

// Console returns the address of a machine's console, or empty strings if it has none.
func (d DriverQueries) Console(
	ctx context.Context, r state.Reader, i *model.MachineRow,
) (host, port string, err error) {
	driver, call, _ := d.CallFor(r, i) // without a driver there is no console
	consoler, ok := driver.(drivers.Consoler)
	if !ok {
		return "", "", nil
	}

	c, err := consoler.Console(ctx, call)
	return c.Host, c.Port, err
}

// Images returns the images of a platform, or none if its driver does not support them.
func (d DriverQueries) Images(ctx context.Context, r state.Reader, p *model.PlatformRow) ([]model.Image, error) {
	driver, call, _ := d.platformCall(r, p, "") // without a driver there are no images
	im, ok := driver.(drivers.Imager)
	if !ok {
		return nil, nil
	}

	return im.Images(ctx, call)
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

// Test lets the driver check the settings of a platform that is about to be created, if the driver supports that. admin
// is true for a cluster administrator, who alone may create a platform that uses the node's own hypervisor. manages
// decides whether the caller may use the hypervisor of a managed host.
//
// It returns a Forbidden error if the caller lacks permission, and an Invalid error with one message per problem that
// the driver finds.
func (d DriverQueries) Test(
	ctx context.Context,
	r state.Reader,
	orgID string,
	doc model.Platform,
	admin bool,
	manages machines.Manages,
) error {
	inherited, err := settings(r, lookup.OwnerOfOrganizationID(orgID))
	if err != nil {
		return err
	}

	call := d.organizationCall(r, orgID)
	explicit := map[string]bool{}
	if call.Agent, err = d.requestedAgent(r, orgID, doc, manages); err != nil {
		return err
	}

	// The platform is not stored yet, so resolve its settings here: the organization's settings take precedence over the
	// platform's, and those over the parameters' defaults.
	for _, p := range doc.Parameters {
		call.Settings[p.Key] = p.Value
	}

	for _, s := range doc.Settings {
		call.Settings[s.Key] = s.Value
		explicit[s.Key] = true
	}

	for key, value := range inherited {
		call.Settings[key] = value
		explicit[key] = true
	}

	// Drop the keys that have no value, such as parameters without a default.
	maps.DeleteFunc(call.Settings, func(_ string, value json.RawMessage) bool { return len(value) == 0 })

	// On a server that simulates platforms, choose returns the simulation unless explicit contains the key of the
	// platform's address.
	driver, ok := d.choose(doc.Driver.ClassName, explicit)

	// A missing external driver program is an error. Any other class without a driver leaves driver nil, and is accepted
	// untested.
	if !ok && strings.HasPrefix(doc.Driver.ClassName, drivers.ProgramPrefix) {
		return model.Errorf(model.Invalid,
			"this server has no driver %s: a cluster administrator installs programs with muster server --driver-dir",
			doc.Driver.ClassName)
	}

	call.Reach.Unapproved = !admin
	if !admin && call.Reach.Local && isLocal(driver, call.Settings) {
		return errLocalPlatform(doc.Name)
	}

	if tester, ok := driver.(drivers.Tester); ok {
		if findings := tester.Test(ctx, call); len(findings) > 0 {
			return &model.Error{Code: model.Invalid, Messages: findingLines(findings)}
		}
	}

	return nil
}

// Check asks the driver in advance whether a request to provision or destroy a host's machine can succeed, so that the
// user gets an immediate error. tx is a dry run of that request: a transaction that has made its writes but is never
// committed. Check returns a Conflict error with one message per problem. It returns nil if all problems are temporary.
//
// It calls rendered whenever it has finished rendering templates and is about to wait for the platform. Temporary
// problems are left to the leader, which retries them.
func (d DriverQueries) Check(ctx context.Context, tx *state.Tx, hostID string, rendered func()) error {
	machine, ok := state.Get[model.MachineRow](tx, hostID)
	if !ok || machines.IsBeingDestroyed(tx, machine.ID) {
		rendered()
		return d.checkDestruction(ctx, tx, hostID)
	}

	work, ok := state.Get[model.MachineWork](tx, machine.ID)

	// Only new work can be checked. While the host's previous machine is being destroyed, it may still hold the name or
	// the space, so a check would fail needlessly. So would a check without the settings that the work waits for.
	if !ok || work.Step != model.StepCheck || awaitsPredecessor(tx, work) || machines.AwaitsRelease(tx, work) {
		return nil
	}

	driver, call, err := d.callOf(tx, work)

	// If callOf has failed, driver is nil and its error is returned here.
	checker, ok := driver.(drivers.Checker)
	if !ok {
		return err
	}

	machineSpec, err := d.spec(tx, work)
	if err != nil {
		return model.Errorf(model.Conflict, "%s", err)
	}

	rendered()

	// The driver renders templates during its check, which reads tx. If a stored row cannot be read, keep the first error
	// and return it instead of the findings.
	render := machineSpec.Render
	var txErr error
	machineSpec.Render = func(
		ctx context.Context, of drivers.FileOf, name string, vars map[string]any,
	) (text []byte, err error) {
		defer rendered()

		tryErr := tx.Try(func(*state.Tx) error {
			text, err = render(ctx, of, name, vars)
			return nil
		})

		if txErr == nil {
			txErr = tryErr
		}

		if txErr != nil {
			return text, txErr
		}

		return text, err
	}

	call.ClaimController = func(_ context.Context, ids []string) error {
		_, err := machines.CheckController(tx.Untracked(), machine.OrgID, hostID, ids)
		return finalIfConflict(err)
	}

	handle, findings := checker.Check(ctx, call, machineSpec)

	// The job would also fail if another machine has the same MAC address, or if the timeout setting is invalid.
	_, err = claimAddresses(tx.Untracked(), driver, machine.OrgID, machine.ID, handle)
	findings = append(findings, drivers.Findings(err)...)
	if _, err := enrollLimit(tx, work, driver.Describe(), call); err != nil {
		findings = append(findings, drivers.Finding{Problem: err.Error()})
	}

	if txErr != nil || ctx.Err() != nil || !needsChange(findings) {
		return txErr
	}

	return &model.Error{Code: model.Conflict, Messages: plan.MaskTexts(tx, hostID, findingLines(findings)...)}
}

// checkDestruction returns Conflict if the driver would refuse to destroy the machine that a host had before the dry
// run tx.
func (d DriverQueries) checkDestruction(ctx context.Context, tx *state.Tx, hostID string) error {
	i, ok := state.Get[model.MachineRow](tx.Before(), hostID)
	if !ok || i.Handle == "" {
		return nil
	}

	driver, call, _ := d.CallFor(tx.Before(), i) // without a driver there is nothing to check
	if checker, ok := driver.(drivers.DestroyChecker); ok {
		if err := checker.CheckDestroy(ctx, call); drivers.IsFinal(err) {
			return &model.Error{
				Code:     model.Conflict,
				Messages: plan.MaskTexts(tx.Before(), hostID, model.PlainText(err.Error())),
			}
		}
	}

	return nil
}
