package services

import (
	"cmp"
	"context"
	"encoding/json"
	"strings"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
)

// original is the recorded state of a unit.
type original struct {
	switches
	Package string // that has its unit file or init script
}

type switches struct{ Running, Enabled bool }

// Canonical implements resource.Aliaser.
func (c *Type) Canonical(ctx context.Context, id string) string {
	s, _ := c.status(ctx, id) // Record and Restore return the error
	return cmp.Or(s.name, id)
}

// Record implements resource.Restorer.
func (c *Type) Record(
	ctx context.Context, id string, _ json.RawMessage, _ resource.Copies,
) (resource.Original, error) {
	s, err := c.status(ctx, id)
	if err != nil || !s.present {
		return resource.Original{}, err
	}

	return resource.Found(original{s.switches, c.packageOf(ctx, s.file)})
}

// packageOf returns the package that has a file, or "". The package may name it with or without /usr.
func (c *Type) packageOf(ctx context.Context, name string) string {
	name = strings.TrimPrefix(name, "/usr")
	if name == "" {
		return ""
	}

	return pkgmgr.Owner(ctx, c.sys, name, "/usr"+name)
}

// Restore implements resource.Restorer. It returns a service to its recorded state, or stops it permanently if the
// application added it, it is purged, or its package is removed. A service whose package stays is left as the package
// set it up.
//
// A service is released in two phases. The first has r.Stop set and runs while the application's files are still in
// place, so it is the one that stops and disables. The second runs after the files are restored, and enables and
// starts.
//
// A release means that no application declares the service any more.
func (c *Type) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	service, err := c.status(ctx, id)
	if err != nil || !service.present {
		return resource.Plan{Effect: resource.Missing}, err
	}

	var old original
	if err := r.Decode(&old); err != nil {
		return resource.Plan{}, err
	}

	current := service.switches
	target := old.switches

	// old.Package is the package that owned the unit file when it was recorded.
	packageIsRemoved := r.LosesPackages(ctx) || r.Change.Effect(ctx, "packages", old.Package).Gone()

	// r.Added means that the service did not exist before the application's first change. It is the application's own if
	// no package brought it, and either an earlier step created it (r.Exists) or the application declares whether it
	// runs.
	addedByApplication := r.Added && len(r.Packages) == 0 && (r.Exists || r.Declares("running"))
	goesAway := r.Purge || addedByApplication || packageIsRemoved
	switch {
	// The first phase has stopped the service. Only a unit that outlasts its files is left to disable.
	case goesAway && !r.Stop:
		return resource.Plan{
			Effect: resource.Stopped,
			Detail: "it does not start at boot",
			Do: func(ctx context.Context) error {
				return c.disableRemains(ctx, id)
			},
		}, nil
	case goesAway:
		// Keep the unit of a removed package enabled. Debian remembers that it was disabled, and would not start it when the
		// package is installed again.
		target = switches{Enabled: target.Enabled && packageIsRemoved && !r.Purge}
	case !r.Declares("running"):
		// The application never started or stopped the service, so it keeps its current state. But if it ran originally and
		// has failed, perhaps because of the application's files, it is started again.
		target = switches{Running: current.Running || (target.Running && service.failed), Enabled: current.Enabled}
	}

	if r.Stop {
		return c.planStop(id, current, target, goesAway), nil
	}

	plan := resource.Unchanged()
	if len(r.Packages) > 0 {
		plan.Detail = "it belongs to package " + cmp.Or(old.Package, strings.Join(r.Packages, " or "))
	}

	if want, words := switchTo(current, target); len(want) > 0 {
		plan = resource.Plan{Effect: resource.Restored, Detail: words, Do: resource.Applying(c, id, want)}
	}

	// This tells the agent to restart the service if its files are restored.
	plan.Running = current.Running && target.Running
	return plan, nil
}

// planStop plans the first phase of a release, which runs before the service's files and package are restored. It never
// starts the service. ends says that the service is going away permanently.
func (c *Type) planStop(id string, current, target switches, ends bool) resource.Plan {
	target = switches{Running: current.Running && target.Running, Enabled: target.Enabled && (current.Enabled || ends)}
	want, words := switchTo(current, target)
	switch {
	case len(want) == 0 && current.Running:
		return resource.Plan{Effect: resource.Stays, Detail: "it keeps running"}
	case len(want) == 0:
		return resource.Plan{Effect: resource.Stays, Detail: "it does not run"}
	case target.Running:
		return resource.Plan{Effect: resource.Restored, Detail: words, Do: resource.Applying(c, id, want)}
	}

	want["running"] = false // also stops its sockets and timers
	_, words = switchTo(switches{Enabled: current.Enabled}, target)
	return resource.Plan{Effect: resource.Stopped, Detail: words, Do: resource.Applying(c, id, want)}
}

// switchTo returns the attributes that take a service from current to target, and a summary such as "enabled, running".
func switchTo(current, target switches) (resource.State, string) {
	want := resource.State{}
	words := []string{}
	if current.Enabled != target.Enabled {
		want["enabled"] = target.Enabled
		words = append(words, map[bool]string{true: "enabled", false: "disabled"}[target.Enabled])
	}

	if current.Running != target.Running {
		want["running"] = target.Running
		words = append(words, map[bool]string{true: "running", false: "stopped"}[target.Running])
	}

	return want, strings.Join(words, ", ")
}

// disableRemains makes systemd forget a unit whose file was removed. It disables one that is still there, because its
// file belongs to a dependency of the removed package. The init script of a removed package does nothing, and is left
// alone.
func (c *Type) disableRemains(ctx context.Context, id string) error {
	if _, err := c.Apply(ctx, id, nil); err != nil { // reads changed unit files
		return err
	}

	s, err := c.status(ctx, id)
	if err != nil || !s.startsWithoutPackage {
		return err
	}

	return resource.Applying(c, id, resource.State{"enabled": false, "running": false})(ctx)
}
