package services

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/godbus/dbus/v5"

	"github.com/muster-hq/muster/agent/sys"
)

// unit is the state of a unit.
type unit struct {
	path             dbus.ObjectPath
	id               string // the primary name
	load             string // loaded, not-found, masked, error, bad-setting
	loadError        string
	active, sub      string
	file             string // enabled, disabled, static, ...
	fragment, source string // the unit file, and the file that it was generated from
	result           string
	exitStatus       int32
	dropIns          []string // paths of the drop-ins that systemd has read
	stale            bool     // the unit file changed since it was read
	skipped          bool     // a condition prevented the last start
	wanted           bool     // another unit starts it
	oneshot          bool     // it does its work and becomes inactive
	hasRun           bool     // since the boot
	activeSince      uint64   // Unix microseconds
	changedAt        uint64   // Unix microseconds
	job              uint32   // 0: none
	restarts         uint32   // automatic ones
	restartDelay     time.Duration
	startDuration    time.Duration
	triggers         []string // the sockets, timers and paths that start it
	activates        []string // the units that it starts as their trigger
	dependents       []string // the units that stop and restart with it
	accepts          bool     // it is a socket that starts an instance for each connection
	refusesStart     bool     // only other units may start it

	// Set by systemd.inspect:
	triggered   bool     // a trigger is active
	sockets     []string // the active ones among its triggers
	alsoEnabled meaning  // of the units in Also=
}

func (u unit) exists() bool { return u.load != "not-found" }

// stopped reports whether the unit neither runs nor starts.
func (u unit) stopped() bool {
	return u.active == "inactive" || u.active == "failed" || u.active == "deactivating"
}

func (u unit) isInitScript() bool {
	return u.file == "generated" && strings.Contains(u.source, "/init.d/")
}

// value returns a property, or the zero value if the unit's type lacks it.
func value[T any](p map[string]dbus.Variant, key string) T {
	v, _ := p[key].Value().(T)
	return v
}

func (b *bus) unit(ctx context.Context, name string) (unit, error) {
	var u unit
	if err := b.call(ctx, "LoadUnit", name).Store(&u.path); err != nil {
		return u, fmt.Errorf("ask systemd for %s: %w", name, err)
	}

	var p map[string]dbus.Variant
	if err := b.conn.Object(destination, u.path).CallWithContext(ctx, properties+".GetAll", 0, "").Store(&p); err != nil {
		return u, fmt.Errorf("ask systemd for the state of %s: %w", name, err)
	}

	u.read(p)

	// The property is cached until the next reload. This call fails for a unit without a file.
	_ = b.call(ctx, "GetUnitFileState", u.id).Store(&u.file)
	return u, nil
}

// read fills in u from the unit's D-Bus properties. Properties that its unit type lacks become zero values.
func (u *unit) read(p map[string]dbus.Variant) {
	for key, to := range map[string]*string{
		"Id":            &u.id,
		"LoadState":     &u.load,
		"ActiveState":   &u.active,
		"SubState":      &u.sub,
		"UnitFileState": &u.file,
		"Result":        &u.result,
		"FragmentPath":  &u.fragment,
		"SourcePath":    &u.source,
	} {
		*to = value[string](p, key)
	}

	u.activeSince = value[uint64](p, "ActiveEnterTimestamp")
	u.changedAt = value[uint64](p, "StateChangeTimestamp")
	u.stale = value[bool](p, "NeedDaemonReload")
	u.dropIns = value[[]string](p, "DropInPaths")
	u.exitStatus = value[int32](p, "ExecMainStatus")

	// systemd has evaluated the unit's conditions, and one was not met.
	isUnmet := value[uint64](p, "ConditionTimestamp") != 0 && !value[bool](p, "ConditionResult")
	u.skipped = isUnmet || u.result == "exec-condition"
	u.wanted = len(value[[]string](p, "WantedBy"))+len(value[[]string](p, "RequiredBy")) > 0
	u.oneshot = value[string](p, "Type") == "oneshot" && !value[bool](p, "RemainAfterExit")
	u.triggers = value[[]string](p, "TriggeredBy")
	u.activates = value[[]string](p, "Triggers")
	u.dependents = slices.Concat(
		value[[]string](p, "RequiredBy"), value[[]string](p, "BoundBy"), value[[]string](p, "ConsistsOf"))
	u.accepts = value[bool](p, "Accept")
	u.refusesStart = value[bool](p, "RefuseManualStart")
	u.restarts = value[uint32](p, "NRestarts")
	u.restartDelay = time.Duration(value[uint64](p, "RestartUSec")) * time.Microsecond

	// The time from leaving "inactive" to reaching "active" is how long the last start took.
	startedAt := value[uint64](p, "InactiveExitTimestamp")
	u.hasRun = startedAt != 0 || u.skipped
	if startedAt != 0 && u.activeSince > startedAt {
		u.startDuration = min(time.Duration(u.activeSince-startedAt)*time.Microsecond, settleJob)
	}

	// Job is a pair of id and path, and LoadError a pair of error name and message.
	if job := value[[]any](p, "Job"); len(job) > 0 {
		u.job, _ = job[0].(uint32)
	}

	if e := value[[]any](p, "LoadError"); len(e) > 1 {
		u.loadError, _ = e[1].(string)
	}
}

// inspect returns the unit that a name or an alias stands for. It adds what unit.enabled and unit.running need beyond
// the unit's own properties: whether a trigger is active, whether a one-shot unit has run, and the state of the units
// in Also=.
func (s systemd) inspect(ctx context.Context, b *bus, name string) (unit, error) {
	u, err := b.unit(ctx, name)

	// systemd knows an alias only while its unit is enabled, so look for name in the unit files.
	if err == nil && !u.exists() && u.stopped() {
		if primary := s.findAlias(ctx, b, name); primary != "" {
			u, err = b.unit(ctx, primary)
		}
	}

	if err != nil {
		return u, err
	}

	for _, name := range u.triggers {
		trigger, err := b.unit(ctx, name)
		if err != nil {
			return u, err
		}

		u.triggered = u.triggered || (trigger.isActive() && u.load == "loaded")
		if trigger.isActive() && trigger.isServiceSocket() {
			u.sockets = append(u.sockets, trigger.id)
		}
	}

	// systemd may have forgotten the run, so check the agent's own record.
	if u.oneshot && !u.hasRun {
		_, err := s.sys.Lstat(path.Join(ranDir, u.id))
		u.hasRun = err == nil
	}

	if u.file == "indirect" {
		u.alsoEnabled, err = s.alsoEnabled(ctx, b, u)
	}

	return u, err
}

// inspectReloaded is inspect after systemd has read its unit files again, if they changed or the unit is unknown.
func (s systemd) inspectReloaded(ctx context.Context, b *bus, name string) (unit, error) {
	u, err := s.inspect(ctx, b, name)
	if err != nil || (!u.stale && u.load == "loaded" && !s.hasNewDropIn(u)) {
		return u, err
	}

	if err := b.reload(ctx); err != nil {
		return u, err
	}

	return s.inspect(ctx, b, name)
}

// hasNewDropIn reports whether the unit has a drop-in that systemd has not read. systemd does not look for new
// directories of drop-ins.
func (s systemd) hasNewDropIn(u unit) bool {
	dir := "/etc/systemd/system/" + u.id + ".d"
	names, _ := s.sys.ReadDir(dir) // most units have none
	return slices.ContainsFunc(names, func(name string) bool {
		return path.Ext(name) == ".conf" && !slices.Contains(u.dropIns, path.Join(dir, name))
	})
}

// ranDir has an empty file for each one-shot unit that the agent has run since the boot. systemd forgets an inactive
// unit to which no other unit refers.
const ranDir = "/run/muster-oneshot"

func (s systemd) recordRun(u unit) error {
	if err := s.sys.MkdirAll(ranDir); err != nil {
		return err
	}

	return s.sys.WriteFile(path.Join(ranDir, u.id), nil, sys.Attr{Perm: 0o644, UID: -1, GID: -1})
}
