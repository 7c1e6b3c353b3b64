// Package services manages systemd units over D-Bus. The id is the unit's name; ".service" may be omitted.
package services

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/apt"
	"github.com/muster-hq/muster/agent/sys"
)

// System is the part of the machine that the collection uses. Most of its work goes through systemd.
type System interface {
	apt.Locks
	Confined() bool
	Lstat(name string) (sys.Info, error)
	OpenContent(name string) (f *os.File, real string, err error)
	MkdirAll(name string) error
	WriteFile(name string, content []byte, a sys.Attr) error
	Run(ctx context.Context, c sys.Command) (sys.Result, error)
}

// DefaultBus is the address of the system bus.
const DefaultBus = "unix:path=/run/dbus/system_bus_socket"

// Options configures New.
type Options struct {
	// Bus is the D-Bus address of the system bus; "" is DefaultBus.
	Bus string
}

// Collection implements resource.Collection, resource.Watcher, resource.Actor and resource.Lister. Each call
// has its own connection to the bus, so that one that hangs does not block others.
type Collection struct {
	sys System
	bus string
}

// New returns the collection for a machine.
func New(s System, o Options) *Collection {
	if o.Bus == "" {
		o.Bus = DefaultBus
	}
	return &Collection{sys: s, bus: o.Bus}
}

// Name returns "services".
func (c *Collection) Name() string { return "services" }

// Want holds the attributes that an owner may state.
type Want struct {
	// Running says that the unit is active, starts on demand, or has done its work. See unit.running.
	Running *bool `json:"running"`
	// Enabled says that the unit starts at boot.
	Enabled *bool `json:"enabled"`
}

// The verbs of Act.
const (
	Restart = "restart"
	// Reload restarts a unit that does not support reloading.
	Reload = "reload"
	// TryRestart and TryReload do the same, but nothing if the unit is stopped.
	TryRestart = "try-restart"
	TryReload  = "try-reload"
)

var nameForm = regexp.MustCompile(`^[A-Za-z0-9:_.@\\][A-Za-z0-9:_.@\\-]*$`)

// unitName adds ".service" to an id without a suffix. See systemd.unit(5).
func unitName(id string) (string, error) {
	if len(id) > 240 || !nameForm.MatchString(id) {
		return "", fmt.Errorf("%q cannot be the name of a service", id)
	}
	for _, suffix := range []string{".service", ".socket", ".timer", ".path", ".target", ".mount"} {
		if strings.HasSuffix(id, suffix) && len(id) > len(suffix) {
			return id, nil
		}
	}
	return id + ".service", nil
}

func (c *Collection) parse(id string, raw json.RawMessage) (string, Want, error) {
	var w Want
	if c.sys.Confined() {
		return "", w, fmt.Errorf("service %s: %w", id, resource.ErrUnavailable)
	}
	name, err := unitName(id)
	if err == nil {
		err = resource.Decode(raw, &w)
	}
	if err != nil {
		return "", w, fmt.Errorf("service %s: %w", id, err)
	}
	return name, w, nil
}

// Read returns running, enabled and systemd's values for both. A unit that is starting counts as running, since it has to be
// restarted when its files change.
func (c *Collection) Read(ctx context.Context, id string) (resource.State, error) {
	name, _, err := c.parse(id, nil)
	if err != nil {
		return nil, err
	}
	u, err := c.readUnit(ctx, name)
	if err != nil {
		return nil, fmt.Errorf("service %s: %w", id, err)
	}
	if !u.exists() && u.stopped() {
		return resource.State{"present": false, "running": false, "enabled": false}, nil
	}
	return resource.State{"present": true, "running": !u.stopped(), "enabled": u.enabled() == yes,
		"state": u.active + "/" + u.sub, "unitFileState": u.file}, nil
}

func (c *Collection) readUnit(ctx context.Context, name string) (unit, error) {
	b, err := c.dial(ctx)
	if err != nil {
		return unit{}, err
	}
	defer b.close()
	return c.inspect(ctx, b, name)
}

// Check compares the stated attributes with systemd's. A unit that does not exist is neither running nor
// enabled.
func (c *Collection) Check(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	name, w, err := c.parse(id, raw)
	if err != nil {
		return resource.Diff{}, err
	}
	b, err := c.dial(ctx)
	if err != nil {
		return resource.Diff{}, fmt.Errorf("service %s: %w", id, err)
	}
	defer b.close()
	// A package may stop its service during an upgrade. An upgrade or a boot may begin or end while the unit is read.
	upgrading, booting := apt.Busy(c.sys), b.bootsOrShutsDown(ctx)
	u, err := c.inspect(ctx, b, name)
	if err != nil {
		return resource.Diff{}, fmt.Errorf("service %s: %w", id, err)
	}
	d := compare(w, u)
	if !d.Empty() && (upgrading || apt.Busy(c.sys) || u.stopped() && (booting || b.bootsOrShutsDown(ctx))) {
		d.Settle = max(d.Settle, settleJob)
	}
	return d, nil
}

// Apply enables, then starts; or stops, then disables. It waits for systemd's job. A unit that fails meanwhile
// is an error with its state and result.
func (c *Collection) Apply(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	name, w, err := c.parse(id, raw)
	if err != nil {
		return resource.Diff{}, err
	}
	d, err := c.apply(ctx, name, w)
	if err != nil {
		return resource.Diff{}, fmt.Errorf("service %s: %w", id, err)
	}
	return d, nil
}

func (c *Collection) apply(ctx context.Context, name string, w Want) (resource.Diff, error) {
	b, err := c.dial(ctx)
	if err != nil {
		return resource.Diff{}, err
	}
	defer b.close()
	u, err := c.inspectReloaded(ctx, b, name)
	if err != nil {
		return resource.Diff{}, err
	}
	d := compare(w, u)
	if d.Empty() {
		return d, nil
	}
	enable, disable := d.Expected["enabled"] == true, d.Expected["enabled"] == false
	// A unit that fulfils both values of running is started when it is enabled, and stopped when it is disabled.
	start := d.Expected["running"] == true || enable && w.Running != nil && *w.Running
	stop := d.Expected["running"] == false || disable && w.Running != nil && !*w.Running
	if err := u.checkUsable(name); err != nil && (start || enable) {
		return d, err
	}
	if stop {
		err = c.stop(ctx, b, u, disable)
	}
	if err == nil && (enable || disable) {
		err = c.setEnabled(ctx, b, name, u, enable)
	}
	if err == nil && start {
		if err = b.job(ctx, "StartUnit", u.id); err == nil && u.oneshot {
			err = c.recordRun(u)
		}
	}
	return d, err
}

// stop stops a unit. If it is being disabled, the triggers that are disabled with it are stopped first, or they would start it again.
func (c *Collection) stop(ctx context.Context, b *bus, u unit, disabling bool) error {
	if disabling {
		for _, trigger := range c.ownTriggers(u) {
			if err := b.job(ctx, "StopUnit", trigger); err != nil {
				return err
			}
		}
	}
	return b.job(ctx, "StopUnit", u.id)
}

// checkUsable returns an error if the unit cannot be started or enabled.
func (u unit) checkUsable(name string) error {
	switch {
	case !u.exists():
		return fmt.Errorf("%s does not exist on this machine; install the package that contains it, or check the name", name)
	case u.load == "masked" || strings.HasPrefix(u.file, "masked"):
		return fmt.Errorf("%s is masked; to allow it to run, use systemctl unmask %[1]s on the machine", name)
	case u.load == "error" || u.load == "bad-setting":
		return fmt.Errorf("systemd cannot use the unit file of %s (%s): %s", name, u.load, u.loadError)
	}
	return nil
}

// Act restarts or reloads the unit and waits for the result. The error of a failure contains the unit's state
// and result.
func (c *Collection) Act(ctx context.Context, id string, a resource.Action) (resource.Output, error) {
	name, method, err := c.action(id, a)
	if err != nil {
		return resource.Output{}, err
	}
	if err := c.act(ctx, name, method, a.Verb == TryRestart || a.Verb == TryReload); err != nil {
		return resource.Output{}, fmt.Errorf("service %s: %w", id, err)
	}
	return resource.Output{}, nil
}

func (c *Collection) action(id string, a resource.Action) (name, method string, err error) {
	name, _, err = c.parse(id, nil)
	if err != nil {
		return "", "", err
	}
	if err := resource.Decode(a.Args, &struct{}{}); err != nil {
		return "", "", fmt.Errorf("service %s: arguments of %q: %w", id, a.Verb, err)
	}
	switch a.Verb {
	case Restart, TryRestart:
		return name, "RestartUnit", nil
	case Reload, TryReload:
		return name, "ReloadOrRestartUnit", nil
	}
	return "", "", fmt.Errorf("service %s: the action %q is not known; a service knows %q, %q, %q and %q", id, a.Verb, TryRestart, TryReload, Restart, Reload)
}

// act calls a method that starts a unit. With onlyRunning, it does nothing if the unit is stopped.
func (c *Collection) act(ctx context.Context, name, method string, onlyRunning bool) error {
	b, err := c.dial(ctx)
	if err != nil {
		return err
	}
	defer b.close()
	u, err := c.inspectReloaded(ctx, b, name)
	if err != nil {
		return err
	}
	if onlyRunning && u.exists() && u.stopped() {
		return nil
	}
	if err := u.checkUsable(name); err != nil {
		return err
	}
	return b.job(ctx, method, u.id)
}

// Done waits for a running job, then reports whether the unit is active and was (re)started after started. For
// a reload, and for a one-shot unit that has finished, the last change of its state counts.
func (c *Collection) Done(ctx context.Context, id string, a resource.Action, started int64) (bool, error) {
	name, _, err := c.action(id, a)
	if err != nil {
		return false, err
	}
	b, err := c.dial(ctx)
	if err != nil {
		return false, fmt.Errorf("service %s: %w", id, err)
	}
	defer b.close()
	u, err := c.inspect(ctx, b, name)
	if err == nil {
		u, err = b.unitWithoutJob(ctx, u.id)
	}
	if err != nil {
		return false, fmt.Errorf("service %s: %w", id, err)
	}
	if u.oneshot && !u.hasRun { // systemd may have forgotten the run
		return false, fmt.Errorf("service %s: %w", id, resource.ErrOutcomeUnknown)
	}
	since := u.activeSince
	if a.Verb == Reload || a.Verb == TryReload || u.oneshot {
		since = u.changedAt
	}
	return (u.isActive() || u.oneshot && u.active == "inactive") && since > uint64(max(started, 0))/uint64(time.Microsecond), nil
}

// Watch subscribes to the signals of the units and to changes of unit files. A lost connection is an error.
func (c *Collection) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	if c.sys.Confined() {
		return fmt.Errorf("services: %w", resource.ErrUnavailable)
	}
	b, err := c.dial(ctx)
	if err != nil {
		return fmt.Errorf("watch services: %w", err)
	}
	defer b.close()
	paths := map[string][]string{}
	var bad error
	for _, id := range ids {
		name, err := unitName(id)
		if err != nil {
			bad = errors.Join(bad, err) // returned at the end: the other units are watched
			continue
		}
		watched, err := c.watchService(ctx, b, name)
		if err != nil {
			return fmt.Errorf("watch service %s: %w", id, err)
		}
		for _, path := range watched {
			paths[path] = append(paths[path], id)
		}
	}
	if err := b.watchFiles(ctx); err != nil {
		return fmt.Errorf("watch services: %w", err)
	}
	if err := b.signals(ctx, paths, ids, changed); err != nil {
		return fmt.Errorf("watch services: %w", err)
	}
	return bad
}

// watchService subscribes to a unit and its triggers, and returns their paths.
func (c *Collection) watchService(ctx context.Context, b *bus, name string) (paths []string, err error) {
	service, err := c.inspect(ctx, b, name)
	if err != nil {
		return nil, err
	}
	for _, name := range append(service.triggers, service.id) {
		u, err := b.unit(ctx, name)
		if err == nil {
			err = b.watchUnit(ctx, u)
		}
		if err != nil {
			return nil, err
		}
		paths = append(paths, string(u.path))
	}
	return paths, nil
}

// List returns the services that systemd has loaded.
func (c *Collection) List(ctx context.Context) ([]string, error) {
	if c.sys.Confined() {
		return nil, fmt.Errorf("services: %w", resource.ErrUnavailable)
	}
	b, err := c.dial(ctx)
	if err != nil {
		return nil, fmt.Errorf("list of services: %w", err)
	}
	defer b.close()
	names, err := b.list(ctx)
	if err != nil {
		return nil, fmt.Errorf("list of services: %w", err)
	}
	return names, nil
}
