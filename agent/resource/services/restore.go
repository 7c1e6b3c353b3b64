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
func (c *Collection) Canonical(ctx context.Context, id string) string {
	s, _ := c.status(ctx, id) // Record and Restore return the error
	return cmp.Or(s.name, id)
}

// Record implements resource.Restorer.
func (c *Collection) Record(
	ctx context.Context, id string, _ json.RawMessage, _ resource.Copies,
) (resource.Original, error) {
	s, err := c.status(ctx, id)
	if err != nil || !s.present {
		return resource.Original{}, err
	}

	return resource.Found(original{s.switches, c.packageOf(ctx, s.file)})
}

// packageOf returns the package that has a file, or "". The package may name it with or without /usr.
func (c *Collection) packageOf(ctx context.Context, name string) string {
	name = strings.TrimPrefix(name, "/usr")
	if name == "" {
		return ""
	}

	return pkgmgr.Owner(ctx, c.sys, name, "/usr"+name)
}

// Restore implements resource.Restorer. A unit is stopped and disabled while its files are there, and enabled and
// started when they are restored. One that came with a package goes with it; if the package stays, the unit is left as
// the package set it up.
func (c *Collection) Restore(ctx context.Context, id string, r resource.Release) (resource.Plan, error) {
	s, err := c.status(ctx, id)
	if err != nil || !s.present {
		return resource.Plan{Effect: resource.Missing}, err
	}

	var old original
	if err := r.Decode(&old); err != nil {
		return resource.Plan{}, err
	}

	is := s.switches
	to := old.switches
	withPackage := r.Change.Effect(ctx, "packages", r.Package).Gone() ||
		r.Change.Effect(ctx, "packages", old.Package).Gone()
	ends := r.Purge || (r.Added && r.Package == "" && (r.Exists || r.States("running"))) || withPackage
	switch {
	case ends && !r.Stop:
		return resource.Plan{
			Effect: resource.Stopped,
			Detail: "it does not start at boot",
			Do: func(ctx context.Context) error {
				return c.disableRemains(ctx, id)
			},
		}, nil
	case ends:
		// Debian remembers that the unit of a removed package was disabled, and would not start it when the package returns
		to = switches{Enabled: to.Enabled && withPackage && !r.Purge}
	case !r.States("running"): // it was left alone, but may have failed because of the application's files
		to = switches{Running: is.Running || (to.Running && s.failed), Enabled: is.Enabled}
	}

	if r.Stop {
		return c.planStop(id, is, to, ends), nil
	}

	p := resource.Unchanged()
	if r.Package != "" {
		p.Detail = "it belongs to package " + r.Package
	}

	if want, words := switchTo(is, to); len(want) > 0 {
		p = resource.Plan{Effect: resource.Restored, Detail: words, Do: resource.Applying(c, id, want)}
	}

	p.Running = is.Running && to.Running
	return p, nil
}

// planStop plans the part of a release that precedes the unit's files and package. It starts nothing.
func (c *Collection) planStop(id string, is, to switches, ends bool) resource.Plan {
	to = switches{Running: is.Running && to.Running, Enabled: to.Enabled && (is.Enabled || ends)}
	want, words := switchTo(is, to)
	switch {
	case len(want) == 0 && is.Running:
		return resource.Plan{Effect: resource.Stays, Detail: "it keeps running"}
	case len(want) == 0:
		return resource.Plan{Effect: resource.Stays, Detail: "it does not run"}
	case to.Running:
		return resource.Plan{Effect: resource.Restored, Detail: words, Do: resource.Applying(c, id, want)}
	}

	want["running"] = false // also stops its sockets and timers
	_, words = switchTo(switches{Enabled: is.Enabled}, to)
	return resource.Plan{Effect: resource.Stopped, Detail: words, Do: resource.Applying(c, id, want)}
}

// switchTo returns the attributes that differ, also in words.
func switchTo(is, to switches) (resource.State, string) {
	want := resource.State{}
	words := []string{}
	if is.Enabled != to.Enabled {
		want["enabled"] = to.Enabled
		words = append(words, map[bool]string{true: "enabled", false: "disabled"}[to.Enabled])
	}

	if is.Running != to.Running {
		want["running"] = to.Running
		words = append(words, map[bool]string{true: "running", false: "stopped"}[to.Running])
	}

	return want, strings.Join(words, ", ")
}

// disableRemains makes systemd forget a unit whose file was removed. It disables one that is still there, because its
// file belongs to a dependency of the removed package. The init script of a removed package does nothing, and is left
// alone.
func (c *Collection) disableRemains(ctx context.Context, id string) error {
	if _, err := c.Apply(ctx, id, nil); err != nil { // reads changed unit files
		return err
	}

	s, err := c.status(ctx, id)
	if err != nil || !s.startsWithoutPackage {
		return err
	}

	return resource.Applying(c, id, resource.State{"enabled": false, "running": false})(ctx)
}
