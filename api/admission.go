package api

import (
	"context"
	"encoding/json"
	"errors"
	"io"

	"github.com/muster-hq/muster/core/host/machines"
	"github.com/muster-hq/muster/fsm/model"
	"github.com/muster-hq/muster/fsm/state"
)

// callKey is the key of the request's call in its context.
type callKey struct{}

// errNotAdmitted reports a bug: a handler started expensive work in a way that bypasses the request's slots.
var errNotAdmitted = errors.New(
	"expensive work without an admission: use the request's context, and a view that was given to the handler")

// callOf returns the request that a context belongs to, or nil.
func callOf(ctx context.Context) *call {
	c, _ := ctx.Value(callKey{}).(*call)
	return c
}

// admitted wraps the services of a configuration so that each expensive call first waits for a slot of the request in
// its context. Handlers only ever see the wrapped services, so they cannot bypass admission.
func admitted(cfg Config) Config {
	cfg.Store = admittedStore{cfg.Store}
	cfg.Machines = admittedMachines{cfg.Machines}
	if cfg.Platforms != nil {
		cfg.Platforms = admittedPlatforms{cfg.Platforms}
	}

	if cfg.Consoles != nil {
		cfg.Consoles = admittedConsoles{cfg.Consoles}
	}

	if cfg.Agents != nil {
		cfg.Agents = admittedAgents{cfg.Agents}
	}

	return cfg
}

// admittedStore returns views and transactions in which state.Admit waits for the CPU slot of the context's request.
type admittedStore struct{ store Store }

func refuseAdmission(string) (context.Context, error) { return nil, errNotAdmitted }

// Local implements Store. It has no context, so its view refuses expensive computations.
func (s admittedStore) Local() *state.View { return s.store.Local().WithAdmission(refuseAdmission) }

// View implements Store.
func (s admittedStore) View(ctx context.Context) (*state.View, error) {
	beforeWaiting(ctx)
	view, err := s.store.View(ctx)
	if err != nil {
		return nil, err
	}

	if c := callOf(ctx); c != nil {
		return view.WithAdmission(c.admit), nil
	}

	return view.WithAdmission(refuseAdmission), nil
}

// Update implements Store.
func (s admittedStore) Update(ctx context.Context, fn func(tx *state.Tx) error) error {
	beforeWaiting(ctx)
	return s.store.Update(ctx, withCPUSlot(ctx, fn))
}

// UpdateIndex implements Store.
func (s admittedStore) UpdateIndex(ctx context.Context, fn func(tx *state.Tx) error) (uint64, error) {
	beforeWaiting(ctx)
	return s.store.UpdateIndex(ctx, withCPUSlot(ctx, fn))
}

// withCPUSlot wraps a transaction so that its expensive computations wait for the CPU slot of the context's request.
// The slot is released after each run of the transaction, before the commit is awaited. Its reads end with ctx.
func withCPUSlot(ctx context.Context, fn func(tx *state.Tx) error) func(tx *state.Tx) error {
	return func(tx *state.Tx) error {
		tx.SetAdmission(refuseAdmission)
		if c := callOf(ctx); c != nil {
			tx.SetAdmission(func(orgID string) (context.Context, error) { return ctx, c.admitWithin(ctx, orgID) })
			defer c.releaseCPUSlot()

			release := tx.Until(ctx)
			defer release()
		}

		return fn(tx)
	}
}

// beforeWaiting releases the CPU slot of the context's request, because a request that waits needs no CPU.
func beforeWaiting(ctx context.Context) {
	if c := callOf(ctx); c != nil {
		c.releaseCPUSlot()
	}
}

// onPlatform calls ask once the request's organization has a slot for calls to platforms.
func onPlatform(ctx context.Context, ask func() error) error {
	c := callOf(ctx)
	if c == nil || c.chargedOrgID == "" {
		return errNotAdmitted
	}

	release, err := c.acquireSlot(ctx, c.srv.shares.platforms, c.chargedOrgID,
		"requests of this organization that ask platforms")
	if err != nil {
		return err
	}

	defer release()
	return ask()
}

// fromPlatform is onPlatform for a call that returns a value.
func fromPlatform[T any](ctx context.Context, ask func() (T, error)) (result T, err error) {
	err = onPlatform(ctx, func() (err error) {
		result, err = ask()
		return err
	})

	return result, err
}

// admittedPlatforms takes a slot for each call to Platforms. It does not embed the interface, so that a new method
// fails to compile until it has a wrapper here.
type admittedPlatforms struct{ platforms Platforms }

// Test implements Platforms.
func (a admittedPlatforms) Test(
	ctx context.Context,
	r state.Reader,
	orgID string,
	doc model.Platform,
	admin bool,
	manages machines.Manages,
) error {
	return onPlatform(ctx, func() error { return a.platforms.Test(ctx, r, orgID, doc, admin, manages) })
}

// CheckWrite implements Platforms. It asks no platform.
func (a admittedPlatforms) CheckWrite(tx *state.Tx, admin bool) ([]string, error) {
	return a.platforms.CheckWrite(tx, admin)
}

// UsesStoredSettings implements Platforms. It asks no platform.
func (a admittedPlatforms) UsesStoredSettings(tx *state.Tx, orgID, hostID string) bool {
	return a.platforms.UsesStoredSettings(tx, orgID, hostID)
}

// Check implements Platforms.
func (a admittedPlatforms) Check(ctx context.Context, tx *state.Tx, hostID string, rendered func()) error {
	return onPlatform(ctx, func() error { return a.platforms.Check(ctx, tx, hostID, rendered) })
}

// IsOn implements Platforms.
func (a admittedPlatforms) IsOn(ctx context.Context, r state.Reader, orgID, hostID string) (bool, error) {
	return fromPlatform(ctx, func() (bool, error) { return a.platforms.IsOn(ctx, r, orgID, hostID) })
}

// Objects implements Platforms.
func (a admittedPlatforms) Objects(
	ctx context.Context, r state.Reader, p *model.PlatformRow,
) ([]model.PlatformObject, error) {
	return fromPlatform(ctx, func() ([]model.PlatformObject, error) { return a.platforms.Objects(ctx, r, p) })
}

// DHCP implements Platforms.
func (a admittedPlatforms) DHCP(ctx context.Context, r state.Reader, p *model.PlatformRow) (model.DHCPConfig, error) {
	return fromPlatform(ctx, func() (model.DHCPConfig, error) { return a.platforms.DHCP(ctx, r, p) })
}

// DeleteOrphan implements Platforms.
func (a admittedPlatforms) DeleteOrphan(
	ctx context.Context, r state.Reader, p *model.PlatformRow, id string, dryRun bool,
) error {
	return onPlatform(ctx, func() error { return a.platforms.DeleteOrphan(ctx, r, p, id, dryRun) })
}

// Orphan implements Platforms.
func (a admittedPlatforms) Orphan(
	ctx context.Context, r state.Reader, p *model.PlatformRow, hostID, id string,
) (model.MachineRow, error) {
	return fromPlatform(ctx, func() (model.MachineRow, error) { return a.platforms.Orphan(ctx, r, p, hostID, id) })
}

// admittedMachines takes a slot before it asks a platform. It embeds Machines, whose methods without a context reach no
// platform.
type admittedMachines struct{ Machines }

// Console implements Machines.
func (a admittedMachines) Console(
	ctx context.Context, r state.Reader, i *model.MachineRow,
) (host, port string, err error) {
	err = onPlatform(ctx, func() (err error) {
		host, port, err = a.Machines.Console(ctx, r, i)
		return err
	})

	return host, port, err
}

// Images implements Machines.
func (a admittedMachines) Images(ctx context.Context, r state.Reader, p *model.PlatformRow) ([]model.Image, error) {
	return fromPlatform(ctx, func() ([]model.Image, error) { return a.Machines.Images(ctx, r, p) })
}

// admittedConsoles takes a slot before it asks a platform.
type admittedConsoles struct{ consoles Consoles }

// Output implements Consoles. It asks the leader, not the platform.
func (a admittedConsoles) Output(ctx context.Context, hostID, after string) (text, cursor string, err error) {
	beforeWaiting(ctx)
	return a.consoles.Output(ctx, hostID, after)
}

// Screen implements Consoles.
func (a admittedConsoles) Screen(ctx context.Context, r state.Reader, i *model.MachineRow) ([]byte, error) {
	return fromPlatform(ctx, func() ([]byte, error) { return a.consoles.Screen(ctx, r, i) })
}

// Dial implements Consoles. The slot is released once the stream is open.
func (a admittedConsoles) Dial(ctx context.Context, r state.Reader, i *model.MachineRow) (io.ReadWriteCloser, error) {
	return fromPlatform(ctx, func() (io.ReadWriteCloser, error) { return a.consoles.Dial(ctx, r, i) })
}

// admittedAgents releases the request's CPU slot before it waits for an agent. The leader limits how many calls each
// organization makes to agents.
type admittedAgents struct{ agents Agents }

// ReadFile implements Agents. The request holds the content until its response is sent.
func (a admittedAgents) ReadFile(ctx context.Context, hostID, path string, offset int64) (FilePart, error) {
	c := callOf(ctx)
	if c == nil {
		return FilePart{}, errNotAdmitted
	}

	if err := c.reserveTransfer(); err != nil {
		return FilePart{}, err
	}

	c.releaseCPUSlot()
	part, err := a.agents.ReadFile(ctx, hostID, path, offset)
	if err != nil {
		return part, err
	}

	return part, c.reserveMemory(len(part.Data))
}

// Sensor implements Agents.
func (a admittedAgents) Sensor(ctx context.Context, hostID, collection, name string) (json.RawMessage, error) {
	beforeWaiting(ctx)
	return a.agents.Sensor(ctx, hostID, collection, name)
}

// Preview implements Agents.
func (a admittedAgents) Preview(ctx context.Context, hostID string, tasks []model.Task) ([]Prediction, error) {
	beforeWaiting(ctx)
	return a.agents.Preview(ctx, hostID, tasks)
}
