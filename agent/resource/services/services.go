// Package services manages services with systemd, OpenRC or System V. The id is the name of the unit or init script;
// ".service" may be omitted.
package services

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"time"

	"github.com/muster-hq/muster/agent/resource"
	"github.com/muster-hq/muster/agent/resource/pkgmgr"
	"github.com/muster-hq/muster/agent/sys"
	"github.com/muster-hq/muster/internal/pattern"
	"github.com/muster-hq/muster/internal/resourcetype"
)

// System is the part of the machine that the resource type uses.
type System interface {
	pkgmgr.Locks
	pkgmgr.System
	Confined() bool
	Lstat(name string) (sys.Info, error)
	OpenContent(name string) (f *os.File, real string, err error)
	ReadDir(name string) ([]string, error)
	Watch(ctx context.Context, names []string, changed func(name string)) error
	MkdirAll(name string) error
	WriteFile(name string, content []byte, a sys.Attr) error
	Run(ctx context.Context, c sys.Command) (sys.Result, error)
}

// DefaultBus is the address of the system bus.
const DefaultBus = "unix:path=/run/dbus/system_bus_socket"

// Options configures New.
type Options struct {
	// Provider overrides the choice of the service manager: "systemd", "openrc" or "sysv".
	Provider string
	// Bus is the D-Bus address of the system bus; "" is DefaultBus.
	Bus string
}

// Type implements resource.Type, resource.Watcher, resource.Actor, resource.Restorer, resource.Detector,
// health.Manager and health.Declarer.
type Type struct {
	sys     System
	options Options
}

// New returns the resource type for a machine.
func New(s System, o Options) *Type { return &Type{sys: s, options: o} }

// Name returns "services".
func (c *Type) Name() string { return "services" }

// Want is the desired state of a service. The server has filled in Running, so Enabled only concerns the boot. Neither
// Check nor Apply runs Health, so a failing check never restarts a service.
type Want struct{ resourcetype.Service }

// The verbs of Act.
const (
	Restart = "restart"
	// Reload restarts a unit that does not support reloading.
	Reload = "reload"
	// TryRestart and TryReload do the same, but nothing if the unit is stopped.
	TryRestart = "try-restart"
	TryReload  = "try-reload"
)

var nameForm = pattern.Lazy(`^[A-Za-z0-9:_.@\\][A-Za-z0-9:_.@\\-]*$`)

func validateID(id string) error {
	if len(id) > 240 || !nameForm().MatchString(id) || id[0] == '.' {
		return fmt.Errorf("%q cannot be the name of a service", id)
	}

	return nil
}

// withProvider validates an id and calls do with the machine's provider. Its errors name the service.
func withProvider[T any](c *Type, id string, do func(provider) (T, error)) (T, error) {
	var zero T
	p, _, err := c.detect()
	if err != nil {
		return zero, fmt.Errorf("service %s: %w", id, err)
	}

	if err := validateID(id); err != nil {
		return zero, fmt.Errorf("service %s: %w", id, err)
	}

	result, err := do(p)
	if err != nil {
		return zero, fmt.Errorf("service %s: %w", id, err)
	}

	return result, nil
}

func (c *Type) status(ctx context.Context, id string) (status, error) {
	return withProvider(c, id, func(p provider) (status, error) { return p.read(ctx, id) })
}

// Read returns running, enabled and the service manager's own states. A service that is starting counts as running,
// since it has to be restarted when its files change.
func (c *Type) Read(ctx context.Context, id string) (resource.State, error) {
	s, err := c.status(ctx, id)
	if err != nil {
		return nil, err
	}

	if !s.present {
		return resource.State{"present": false, "running": false, "enabled": false}, nil
	}

	state := resource.State{"present": true, "running": s.Running, "enabled": s.Enabled}
	if s.oneshot {
		state["oneshot"] = true
	}

	if s.idle {
		state["idle"] = true
	}

	maps.Copy(state, s.details)
	return state, nil
}

// Check compares the declared attributes with the machine. A service that does not exist is neither running nor
// enabled.
func (c *Type) Check(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	return withProvider(c, id, func(p provider) (resource.Diff, error) {
		var w Want
		if err := resource.Decode(raw, &w); err != nil {
			return resource.Diff{}, err
		}

		// A package may stop its service during an upgrade, which may begin or end while the service is read.
		upgrading := pkgmgr.Busy(c.sys)
		d, err := p.check(ctx, id, w)
		if !d.Empty() && (upgrading || pkgmgr.Busy(c.sys)) {
			d.Settle = max(d.Settle, settleJob)
		}

		return d, err
	})
}

// Apply starts or stops the service, enables or disables it, and waits for the result. It enables before it starts, and
// stops before it disables. It returns an error if the service fails meanwhile.
func (c *Type) Apply(ctx context.Context, id string, raw json.RawMessage) (resource.Diff, error) {
	return withProvider(c, id, func(p provider) (resource.Diff, error) {
		var w Want
		if err := resource.Decode(raw, &w); err != nil {
			return resource.Diff{}, err
		}

		return p.apply(ctx, id, w)
	})
}

// IsBootingOrStopping implements resource.BootObserver.
func (c *Type) IsBootingOrStopping(ctx context.Context) bool {
	p, _, err := c.detect()
	if err != nil {
		return false
	}

	manager, isSystemd := p.(systemd)
	if !isSystemd {
		t, _ := findTransition("") // it is zero if the processes cannot be read
		return t.runlevel
	}

	b, err := manager.dial(ctx)
	if err != nil {
		return false
	}

	defer b.close()

	return b.bootsOrShutsDown(ctx)
}

// action is a parsed verb of Act, with its arguments.
type action struct {
	reload, onlyRunning bool
	mustRun             bool          // the service is declared as running
	startTimeout        time.Duration // 0 leaves it to the service manager
}

func parseAction(a resource.Action) (action, error) {
	var args Want
	if err := resource.Decode(a.Args, &args); err != nil {
		return action{}, fmt.Errorf("arguments of %q: %w", a.Verb, err)
	}

	switch a.Verb {
	case Restart, TryRestart, Reload, TryReload:
		return action{
			reload:       a.Verb == Reload || a.Verb == TryReload,
			onlyRunning:  a.Verb == TryRestart || a.Verb == TryReload,
			mustRun:      args.mustRun(),
			startTimeout: args.Timeout(),
		}, nil
	}

	return action{}, fmt.Errorf("the action %q is not known; a service knows %q, %q, %q and %q",
		a.Verb, TryRestart, TryReload, Restart, Reload)
}

// Act restarts or reloads the service and waits for the result. The arguments are the service's desired state, or
// nil.
func (c *Type) Act(ctx context.Context, id string, a resource.Action) (resource.Output, error) {
	return withProvider(c, id, func(p provider) (resource.Output, error) {
		parsed, err := parseAction(a)
		if err != nil {
			return resource.Output{}, err
		}

		return resource.Output{}, p.act(ctx, id, parsed)
	})
}

// Done waits for a start or stop in progress, then reports whether the service runs and was (re)started after started.
func (c *Type) Done(ctx context.Context, id string, a resource.Action, started int64) (bool, error) {
	return withProvider(c, id, func(p provider) (bool, error) {
		parsed, err := parseAction(a)
		if err != nil {
			return false, err
		}

		return p.done(ctx, id, parsed, time.Unix(0, started))
	})
}

// Watch implements resource.Watcher. An invalid id does not keep the other services from being watched. Its error is
// returned when the watch ends.
func (c *Type) Watch(ctx context.Context, ids []string, changed func(id string)) error {
	var valid []string
	var invalid error
	for _, id := range ids {
		if err := validateID(id); err != nil {
			invalid = errors.Join(invalid, err)
		} else {
			valid = append(valid, id)
		}
	}

	p, _, err := c.detect()
	if err != nil {
		return fmt.Errorf("watch services: %w", err)
	}

	if err := p.watch(ctx, valid, changed); err != nil {
		return fmt.Errorf("watch services: %w", err)
	}

	return invalid
}
