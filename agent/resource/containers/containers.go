// Package containers implements the resource type of Podman containers, which systemd runs from Quadlet files. See
// DESIGN.md.
package containers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/muster-hq/muster/agent/health"
	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/firewall"
	"github.com/muster-hq/muster/agent/resource/textfile"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// Units is the part of the services resource type that observes systemd.
type Units interface {
	resource.Watcher
	resource.BootObserver
}

// Type implements resource.Type, Watcher, Corrector, Previewer, Restorer, Migrator, FileOwner and health.Declarer.
type Type struct {
	editor *textfile.Editor
	units  Units
	paths  resource.Paths
}

// New returns the resource type. It keeps its records among the notes of the editor.
func New(editor *textfile.Editor, units Units) *Type {
	return &Type{editor: editor, units: units}
}

// Name returns "containers".
func (c *Type) Name() string { return resourcetype.Containers }

func (c *Type) checkAvailable() error {
	if c.editor.Machine.Confined() {
		return fmt.Errorf("%s: %w", c.Name(), resource.ErrUnavailable)
	}

	return nil
}

// open validates the desired attributes of a container, and loads its record.
func (c *Type) open(id string, raw json.RawMessage) (*container, *resourcetype.Container, error) {
	want := new(resourcetype.Container)
	if err := resourcetype.Decode(id, raw, want); err != nil {
		return nil, nil, err
	}

	ct, err := c.load(id)
	return ct, want, err
}

// Read implements resource.Type. It never returns the container's variables.
func (c *Type) Read(ctx context.Context, id string) (resource.State, error) {
	ct, err := c.load(id)
	if err != nil {
		return nil, err
	}

	if ct.Current == nil {
		return resource.State{"present": false, "running": false}, nil
	}

	live, err := ct.inspect(ctx)
	if err != nil {
		return nil, err
	}

	state := resource.State{"present": true, "running": live.isRunning(), "image": ct.Current.Attributes.Image}
	if live.isRunning() {
		state["imageId"] = live.Image
	}

	if status := live.State.Health.Status; status != "" {
		state["healthy"] = status == "healthy"
	}

	return state, nil
}

// Check implements resource.Type. It contacts no registry and runs nothing in the container.
func (c *Type) Check(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	ct, want, err := c.open(id, raw)
	if err != nil {
		return resource.Diff{}, err
	}

	mounted, _ := want.Sources()
	c.paths.Set(id, slices.Concat(watchedPaths(id), mounted))

	found, err := ct.compare(ctx, want)
	return found.Diff, err
}

// Preview implements resource.Previewer.
func (c *Type) Preview(ctx context.Context, id string, raw json.RawMessage) error {
	ct, want, err := c.open(id, raw)
	if err != nil || want.Ensure == resource.Absent {
		return err
	}

	// An earlier step may install Podman.
	return sys.UnlessMissing(ct.checkPodman(ctx))
}

// Apply implements resource.Type. It doesn't wait until the container works. It returns an error after a complete
// change for which it had to kill the container.
func (c *Type) Apply(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	ct, want, err := c.open(id, raw)
	if err != nil {
		return resource.Diff{}, err
	}

	found, err := ct.compare(ctx, want)
	switch {
	case err != nil || found.Empty():
	case want.Ensure == resource.Absent:
		err = ct.removeOwn(ctx)
	case found.remedy == reloadNetwork:
		err = ct.reloadNetwork(ctx)
	case found.remedy == wait:
	default:
		err = ct.deploy(ctx, want)
	}

	if err := errors.Join(err, ct.stopErr); err != nil {
		return resource.Diff{}, fmt.Errorf("container %s: %w", id, err)
	}

	return found.Diff, nil
}

// removeOwn removes the container, unless someone else has created it.
func (ct *container) removeOwn(ctx context.Context) error {
	if err := ct.refuseForeign(ctx); err != nil {
		return err
	}

	return ct.remove(ctx)
}

// Services implements health.Declarer. It describes the version that was started last, whatever is wanted.
func (c *Type) Services(_ context.Context, id string, _ json.RawMessage) health.Services {
	ct, err := c.load(id)
	if err != nil {
		return nil // Check reports the error
	}

	if ct.Current == nil {
		return health.Services{unitName(id): {IsExempt: true}}
	}

	service := health.Service{MustRun: true, Timeout: ct.Current.startTimeout(), Log: ct.readLog}
	if strings.Contains(ct.Current.Quadlet, "\nHealthCmd=") {
		service.Check = ct.checkHealth
	}

	return health.Services{unitName(id): service}
}

// checkHealth runs the container's health check without waiting for Podman's timer. A Quadlet line may turn it off.
func (ct *container) checkHealth(ctx context.Context) error {
	_, failure := ct.run(ctx, "podman", "healthcheck", "run", "--", ct.name)
	if failure == nil || strings.Contains(failure.Error(), "no defined healthcheck") {
		return nil
	}

	if live, err := ct.inspect(ctx); err == nil && len(live.State.Health.Log) > 0 {
		return healthError(live)
	}

	return fmt.Errorf("its health check did not finish: %w", failure)
}

// MayMigrate implements resource.Migrator. A new container may take over the volumes of one with another name.
func (c *Type) MayMigrate(id string, raw json.RawMessage) bool {
	raw, _ = resourcetype.CutSecrets(raw)
	ct, want, err := c.open(id, raw)
	switch {
	case err != nil || want.Ensure == resource.Absent: // no image starts
		return false
	case ct.Current == nil:
		return (&version{Attributes: *want}).hasWritableVolumes()
	}

	return want.Image != ct.Current.Attributes.Image && ct.Current.hasWritableVolumes()
}

// CheckCorrection implements resource.Corrector.
func (c *Type) CheckCorrection(
	_ context.Context, id string, raw json.RawMessage, _ resource.Original, _ resource.Copies,
) error {
	raw, _ = resourcetype.CutSecrets(raw)
	ct, want, err := c.open(id, raw)
	if err != nil || ct.Current == nil {
		return err
	}

	// After a failed change, the agent still expects the previous version, which must not start on the new one's data.
	if !compareAttributes(configurationOf(want), ct.Current.Attributes).Empty() {
		return errors.New("a failed change has left another version in place: apply it again, or run muster revert")
	}

	return nil
}

// Watch implements resource.Watcher. It watches the containers' units, their files and the kernel's NAT rules.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	if err := c.checkAvailable(); err != nil {
		return err
	}

	byUnit := map[string]string{}
	for _, id := range ids {
		byUnit[unitName(id)] = id
	}

	all := resource.ReportAll(ids, changed)
	return resource.WatchTogether(ctx,
		func(ctx context.Context) error { return c.paths.Watch(ctx, c.editor.Machine, ids, changed) },
		func(ctx context.Context) error { return firewall.WatchRules(ctx, all, "netavark\x00", "NETAVARK") },
		func(ctx context.Context) error {
			return c.units.Watch(ctx, slices.Collect(maps.Keys(byUnit)), func(unit string) { changed(byUnit[unit]) })
		},
	)
}

// SELinux implements resource.FileOwner.
func (c *Type) SELinux() *sys.SELinux { return c.editor.Machine.SELinux() }

// Files implements resource.FileOwner.
func (c *Type) Files(_ context.Context, id string, _ json.RawMessage) ([]string, error) {
	return []string{quadletPath(id), environmentPath(id)}, nil
}
